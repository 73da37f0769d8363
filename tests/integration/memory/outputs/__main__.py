import sys

from tests.integration.memory.outputs import LOADS, output_of, path_of

for name in sys.argv[1:] or LOADS:
    path_of(name).write_text(output_of(name), "utf-8")
    print(path_of(name), flush=True)  # noqa: T201
