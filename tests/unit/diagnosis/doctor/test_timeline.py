"""A timeline computes its points on demand, and behaves like a list of them."""

import pickle

import miniet
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.timeline import LazyPoints, Point
from tests.unit.diagnosis.doctor.members import recorded, scraped


def test_only_the_points_that_are_read_are_computed_and_each_only_once():
    computed = []

    def point_at(index):
        computed.append(index)
        return Point(index, Ledger())

    points = LazyPoints(5, point_at)
    assert (len(points), points[-1].time_s) == (5, 4)
    assert [point.time_s for point in points[3:]] == [3, 4]
    assert computed == [4, 3]


def test_diagnosis_of_a_time_series_can_be_compared_and_pickled():
    diagnosis = miniet.diagnose(recorded(scraped(uptime_s=600), count=5))
    copy = pickle.loads(pickle.dumps(diagnosis))
    assert copy == diagnosis
    assert copy.to_json() == diagnosis.to_json()
    assert len(copy.timeline.points) == 6
