"""An experiment whose thread reads a watch while the puts run; threads need etcd."""

import threading

import miniet


def experiment(etcd):
    def consume():
        while not is_done.wait(0.05):
            revisions.extend(event.revision for event in watcher)

    watcher, revisions, is_done = etcd.watch("key"), [], threading.Event()
    consumer = threading.Thread(target=consume, daemon=True)
    consumer.start()
    for _ in range(200):
        etcd.put("key", bytes(100_000))
    is_done.set()
    consumer.join()
    assert len(revisions) + len(list(watcher)) == 200  # the last may be unread
    yield "consumed"


if __name__ == "__main__":
    miniet.compare_memory(experiment, "etcd", node=False)
