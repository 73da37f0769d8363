import subprocess
import sys

import pytest


@pytest.mark.extended
@pytest.mark.parametrize("name", ["client.EtcdClient", "evidence.collect"])
def test_subpackage_is_imported_on_first_use(name):
    package = name.partition(".")[0]
    code = f"""
import sys, miniet
assert not [name for name in sys.modules if name.endswith(".{package}")]
assert "{package}" in dir(miniet)
assert callable(miniet.{name})
"""
    subprocess.run([sys.executable, "-c", code], check=True)
