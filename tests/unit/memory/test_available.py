"""Available memory is bounded by the host and by every enclosing cgroup."""

import pytest

from miniet.memory.available import available_memory_bytes

HOST = {"proc/meminfo": "MemTotal: 16 kB\nMemAvailable: 8 kB\n"}
V2 = {
    "proc/self/cgroup": "0::/pod/app\n",
    "sys/fs/cgroup/pod/app/memory.max": "max\n",
    "sys/fs/cgroup/pod/memory.max": "1000\n",
    "sys/fs/cgroup/pod/memory.current": "900\n",
    "sys/fs/cgroup/pod/memory.stat": "anon 600\nactive_file 100\ninactive_file 200\n",
}
V1 = {
    "proc/self/cgroup": "5:cpu:/docker/a\n4:memory:/docker/a\n",
    "sys/fs/cgroup/memory/memory.limit_in_bytes": "1000\n",
    "sys/fs/cgroup/memory/memory.usage_in_bytes": "900\n",
    "sys/fs/cgroup/memory/memory.stat": "total_active_file 1\ntotal_inactive_file 2\n",
}


@pytest.mark.parametrize(
    ("files", "expected"),
    [({}, None), (HOST, 8192), (HOST | V2, 400), (HOST | V1, 103)],
)
def test_available_memory_is_bounded_by_host_and_cgroup_limits(
    tmp_path, files, expected
):
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content)
    assert available_memory_bytes(tmp_path) == expected
