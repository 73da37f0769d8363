"""Files of other projects, which tests read from `../shared/samples` if it exists.

| Folder    | Origin on GitHub                                                         |
|-----------|--------------------------------------------------------------------------|
| metrics   | newrelic/nri-kubernetes, Netcracker/qubership-monitoring-operator        |
| db        | etcd-io/auger, tjungblu/octosql-plugin-etcdsnapshot, m3db/m3             |
| logs      | vmware-tanzu/sonobuoy, eclipse-pullpiri/pullpiri                         |
| manifests | replicatedhq/sbctl, etcd-io/etcd                                         |
| status    | ahrtr/etcd-diagnosis, etcd-io/website                                    |
"""

from pathlib import Path

import pytest

SAMPLES = Path(__file__).parents[3] / "shared/samples"

needs_samples = pytest.mark.skipif(
    not SAMPLES.is_dir(),
    reason="needs test data of public projects in ../shared/samples; "
    "tests/support/samples.py names them",
)
