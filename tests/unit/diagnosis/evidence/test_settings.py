"""Each format's settings are read by its owner's grammar, or are reported as unread."""

import pytest

from miniet.common.units import MIB
from miniet.diagnosis.evidence import EvidenceError, collect_members
from tests.unit.diagnosis.evidence.texts import COMPOSE, DESCRIBED, POD, UNIT

IMAGE = "example.test/etcd:v3.5.17"
VALUES = """\
autoCompactionMode: revision
extraEnvVars:
- name: ETCD_SNAPSHOT_COUNT
  value: "500"
"""
LIMITED = "resources:\n  limits:\n    memory: 512Mi\n"
COUNT = {"snapshot-count": "500"}
HELM = COUNT | {"auto-compaction-mode": "revision"}
GO = {"GOMEMLIMIT": "400MiB"}


@pytest.fixture
def members(tmp_path):
    def read(text):
        (tmp_path / "file").write_text(text)
        return collect_members(tmp_path / "file")

    return read


def summary(member):
    found = member.configuration
    limit = found.memory_limit_bytes and found.memory_limit_bytes / MIB
    return limit, {k: v.value for k, v in found.settings.items() if k != "name"}


def unit(*lines):
    return "\n".join(["[Service]", "ExecStart=/bin/etcd --name a", *lines, ""])


READ = {
    "docker fraction": (f"docker run -d --memory=1.5g {IMAGE}", 1536, {}),
    "docker short": (f"docker run -dm 0.5G {IMAGE}", 512, {}),
    "docker attached": (f"docker run --rm -m512MiB {IMAGE}", 512, {}),
    "docker context": (f"docker --context prod -D run -m 1g {IMAGE}", 1024, {}),
    "docker unknown switch": (f"podman run --new-switch -m 1g {IMAGE}", 1024, {}),
    "hash in a word": (f"docker run -e A=a#b -e '#' -m 1g {IMAGE} # -m 2g", 1024, {}),
    "comment": ("etcd --snapshot-count=500 # --snapshot-count=9", None, COUNT),
    "export later": (
        "#!/bin/sh\nGOMEMLIMIT=400MiB\nexport GOMEMLIMIT\netcd --name a",
        None,
        GO,
    ),
    "export all": ("#!/bin/sh\nset -ea\nGOMEMLIMIT=400MiB\netcd --name a", None, GO),
    "helm null": (f"{VALUES}autoCompactionRetention: null", None, HELM),
    "unit excerpt": (
        "ExecStart=/bin/etcd --snapshot-count=500\n[Install]",
        None,
        COUNT,
    ),
    "docker last wins": (f"docker run -m 1g --memory '2g' {IMAGE}", 2048, {}),
    "docker swap": (f"docker run --memory-swap 2g --name etcd {IMAGE}", None, {}),
    "docker variables": (
        f"docker run --env=GOMEMLIMIT=400MiB -eETCD_SNAPSHOT_COUNT=500 {IMAGE}",
        None,
        COUNT | GO,
    ),
    "docker inherits only what it names": (
        f"export GOGC=50 GOMEMLIMIT=400MiB\ndocker run -e GOMEMLIMIT {IMAGE}",
        None,
        GO,
    ),
    "docker flags": (
        f"docker run -m 1g {IMAGE} --snapshot-count 500 && ls -m 2g",
        1024,
        COUNT,
    ),
    "docker script": (
        f'docker run -m 1g {IMAGE} sh -c "etcd --snapshot-count 500"',
        1024,
        COUNT,
    ),
    "docker in PowerShell": (f"docker run `\n  -m 1g `\n  {IMAGE}", 1024, {}),
    "docker beside another": (
        f"docker run -m 1g {IMAGE}\ndocker run -m 64m -e GOGC=5 nginx",
        1024,
        {},
    ),
    "shell quote": ("sh -c 'exec etcd --snapshot-count 500'", None, COUNT),
    "shell pipe": ("etcd --snapshot-count=500|tee --snapshot-count=7", None, COUNT),
    "unit fraction": (unit("MemoryMax = 1.5G"), 1536, {}),
    "unit newer key wins": (unit("MemoryMax=1G", "MemoryLimit=2G"), 1024, {}),
    "unit limit reset": (unit("MemoryMax=1G", "MemoryMax="), None, {}),
    "unit variables reset": (
        unit("Environment=GOGC=5", "Environment=", 'Environment="GOMEMLIMIT=400MiB"'),
        None,
        GO,
    ),
    "unit drop-in": (
        f"# /lib/systemd/system/etcd.service\n{UNIT}\n"
        "# /etc/systemd/system/etcd.service.d/a.conf\n[Service]\nExecStart=\n"
        "ExecStart=/bin/etcd \\\n# why\n  --snapshot-count 500\nMemoryMax=1G\n",
        1024,
        COUNT | {"GOGC": "50"},
    ),
    "unit beside another": (
        f"# /lib/systemd/system/etcd.service\n{unit('MemoryMax=1G')}\n"
        "# /lib/systemd/system/web.service\n[Service]\nExecStart=/bin/web\n"
        "Environment=GOGC=5\nMemoryMax=64M\n",
        1024,
        {},
    ),
    "unit shown": (
        "ExecStart={ path=/bin/etcd ; argv[]=/bin/etcd --snapshot-count 500 ; pid=0 }\n"
        "MemoryMax=1073741824\nMemoryLimit=infinity\nId=etcd.service\n\n"
        "MemoryMax=67108864\nId=web.service\n",
        1024,
        COUNT,
    ),
    "unit of a container": (
        f"[Service]\nExecStart=/bin/docker run -m 1g {IMAGE}\nMemoryMax=64M\n",
        1024,
        {},
    ),
    "compose merge": (
        f"x-a: &a\n  image: {IMAGE}\n  mem_limit: 1g\n"
        "services:\n  one:\n    <<: *a\n    mem_limit: 1.5gb\n",
        1536,
        {},
    ),
    "compose with tabs": (
        COMPOSE.replace("  ", "\t"),
        512,
        {"snapshot-count": "10000"},
    ),
    "pod's own limit": (
        "kind: Pod\nspec:\n  resources: {limits: {memory: 1Gi}}\n"
        "  containers: [{name: etcd}]\n",
        1024,
        {},
    ),
    "helm overrides": (f"replicaCount: 3\n{VALUES}{LIMITED}", 512, HELM),
    "helm get values": (f"USER-SUPPLIED VALUES:\n{VALUES}{LIMITED}", 512, HELM),
    "helm limit alone": (LIMITED, 512, {}),
    "helm subchart": ("etcd:\n  " + VALUES.replace("\n", "\n  "), None, HELM),
    "helm variable wins": (
        f"{VALUES}- {{name: ETCD_AUTO_COMPACTION_MODE, value: periodic}}\n",
        None,
        COUNT | {"auto-compaction-mode": "periodic"},
    ),
}


@pytest.mark.parametrize(("text", "limit", "settings"), READ.values(), ids=READ)
def test_settings_are_parsed_from_each_format(members, text, limit, settings):
    [member] = members(text + "\n")
    assert summary(member) == (limit, settings)
    assert not [note for note in member.notes if "not read" in note]


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("1.5Gi", 1536 * MIB),
        ("500M", 5e8),
        ("5e8", 5e8),
        ("1288490188800m", 1288490189),
    ],
)
def test_kubernetes_memory_quantity_is_converted_to_bytes(members, text, size):
    assert members(POD.replace("2G", text))[0].configuration.memory_limit_bytes == size


@pytest.mark.parametrize(
    "text",
    [
        f"docker run -m 1g -e GOGC=50 {IMAGE} etcd --name a\n"
        f"docker run -m 2g {IMAGE} etcd --name b\n",
        f"# /etc/etcd@a.service\n{unit('MemoryMax=1G', 'Environment=GOGC=50')}"
        f"# /etc/etcd@b.service\n{unit('MemoryMax=2G').replace('name a', 'name b')}",
        "kind: Pod\nspec:\n  containers:\n"
        "  - {command: [etcd, --name=a], resources: {limits: {memory: 1Gi}},\n"
        "     env: [{name: GOGC, value: '50'}]}\n"
        "  - {command: [etcd, --name=b], resources: {limits: {memory: 2Gi}}}\n",
    ],
    ids=["docker", "units", "pod"],
)
def test_members_in_one_file_keep_their_own_settings(members, text):
    assert list(map(summary, members(text))) == [(1024, {"GOGC": "50"}), (2048, {})]


UNREAD = [
    ("'$MEM'", f"docker run -m $MEM {IMAGE}"),
    ("'1.5'", f"docker run -m 1.5 {IMAGE}"),
    ("$OPTIONS", f"docker run $OPTIONS -m 1g {IMAGE} etcd --name a"),
    ("--env-file", f"docker run --env-file a.env {IMAGE}"),
    ("GOMEMLIMIT", f"docker run -e GOMEMLIMIT=400MB {IMAGE}"),
    ("'80%'", unit("MemoryMax=80%")),
    ("'2g'", unit("MemoryMax=2g")),
    ("MemoryHigh", unit("MemoryHigh=1G")),
    ("'512m'", POD.replace("2G", "512m")),
    ("'2GB'", POD.replace("2G", "2GB")),
    ("snapshot-count", POD.replace("10000", "$(N)")),
    ("GOGC", POD.replace('value: "50"', "valueFrom: {configMapKeyRef: {name: a}}")),
    ("GOGC", DESCRIBED.replace("GOGC:  50", "GOGC:  <set to the key 'a'>")),
    ("'${MEM:-1g}'", COMPOSE.replace("512m", "${MEM:-1g}")),
    ("env_file", f"{COMPOSE}    env_file: a.env"),
    ("quota-backend-bytes", "quota-backend-bytes: 8GiB"),
    ("auto-compaction-mode", "autoCompactionMode: Revision"),
    ("resourcesPreset", "resourcesPreset: micro\nresources: {}"),
]


@pytest.mark.parametrize(("setting", "text"), UNREAD, ids=[row[0] for row in UNREAD])
def test_unparsed_setting_is_named_in_a_note(members, setting, text):
    [member] = members(text + "\n")
    [note] = (note for note in member.notes if "not read" in note)
    assert setting in note
    assert setting not in member.capture.flags
    assert "limit" not in note or member.configuration.memory_limit_bytes is None


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("PID USER  RES %MEM COMMAND\n  7 root 2.1g 27.0 etcd\n", "how much memory"),
        (
            "NAME    CPU(cores)   MEMORY(bytes)\netcd-a  80m  2100Mi\n",
            "how much memory",
        ),
        ("panic: freepages\n\ngoroutine 1 [running]:\n", "stack traces"),
        ("fatal error: runtime: out of memory\n", "out-of-memory error"),
        ("our etcd is slow\n", "mentions etcd"),
    ],
)
def test_error_for_unusable_pasted_text_explains_what_to_collect(
    members, text, problem
):
    with pytest.raises(EvidenceError, match=f"{problem}.*curl -o metrics.txt"):
        members(text)


def pod(script):
    return (
        "kind: Pod\nspec:\n  containers:\n  - name: etcd\n"
        f"    image: {IMAGE}\n    command: [sh, -c, '{script}']\n"
    )


@pytest.mark.parametrize(
    "text",
    [
        pod("export GOMEMLIMIT=400MiB ETCD_SNAPSHOT_COUNT=500; exec etcd --name=a"),
        pod("GOMEMLIMIT=400MiB ETCD_SNAPSHOT_COUNT=500 exec etcd --name=a"),
        '[Service]\nEnvironment="ARGS=--snapshot-count 500" GOMEMLIMIT=400MiB\n'
        "ExecStart=/usr/bin/etcd $ARGS\n",
    ],
    ids=["export", "prefix", "unit"],
)
def test_environment_variables_are_read_from_a_shell_script_or_systemd_unit(
    members, text
):
    [member] = members(text)
    assert summary(member) == (None, COUNT | GO)


@pytest.mark.parametrize(
    ("text", "name"),
    [
        (unit("Environment=GOGC=50", "EnvironmentFile=-/etc/x"), "EnvironmentFile"),
        ("Environment=GOGC=5\nEnvironmentFiles=/x\nId=etcd.service", "EnvironmentFile"),
        ("[Service]\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n", "$DAEMON_ARGS"),
        (f"docker run -m 2g {IMAGE}\ndocker update --memory 1g etcd", "docker update"),
    ],
)
def test_parser_notes_that_it_did_not_read_settings_defined_elsewhere(
    members, text, name
):
    [member] = members(text)
    assert any(name in note and "not read" in note for note in member.notes)


@pytest.mark.parametrize(
    ("text", "note"),
    [
        (unit("[Install]", "MemoryMax=1G"), "ignores MemoryMax outside [Service]"),
        ("[Unit]\nEnvironment=GOGC=50\n", "ignores Environment outside [Service]"),
        (
            f"# /etcd.service\n{unit()}# /etcd.service.d/a.conf\nMemoryMax=1G\n",
            "ignores MemoryMax outside [Service]",
        ),
        ("#!/bin/sh\nGOGC=50\netcd --name a\n", "GOGC without `export`"),
        ('## Settings\n# ETCD_NAME="default"\n\n', "every line is a comment"),
        ("image: {repository: bitnami/etcd}\nresources: {}\n", "384 MiB"),
    ],
)
def test_parser_skips_an_ineffective_setting_and_explains_why_in_a_note(
    members, text, note
):
    [member] = members(text)
    assert summary(member) == (None, {})
    assert any(note in each for each in member.notes)


def test_memory_limit_of_a_compose_override_file_wins_with_a_note(tmp_path):
    base, override = tmp_path / "compose.yml", tmp_path / "compose.override.yml"
    base.write_text(f"services:\n  etcd:\n    image: {IMAGE}\n    mem_limit: 2g\n")
    override.write_text("services:\n  etcd:\n    mem_limit: 400m\n")
    [member] = collect_members(base, override)
    assert summary(member)[0] == 400
    assert any("another memory limit, 2048.0 MiB" in note for note in member.notes)


PAST_A_LIMIT = {
    "64 KiB of expanded": unit("ExecStart=" + "$A " * 99, "Environment=A=" + "x" * 999),
    "250 commands": unit(*["ExecStart=/bin/etcd --name a"] * 251),
    "250 variables": "".join(f"ETCD_V{number}=1\n" for number in range(260)),
    "100,000 lines": unit(*[""] * 100_000),
    "2 MiB": unit("# " + "x " * MIB),
}


@pytest.mark.extended
@pytest.mark.parametrize("limit", PAST_A_LIMIT)
def test_oversized_settings_file_is_rejected(members, limit):
    with pytest.raises(EvidenceError, match=f"more than .*{limit}"):
        members(PAST_A_LIMIT[limit])
