"""Deprecated names and settings work, and warn at the caller's line."""

import sys
from dataclasses import replace
from importlib import import_module
from pkgutil import iter_modules, resolve_name

import pytest

import miniet
from miniet.compat.deprecated import MOVED_MODULES, MOVED_NAMES
from miniet.engine import EngineConfig
from miniet.server.settings.command_line import read_config, split_arguments
from miniet.tools.lab import Setup
from tests.repository.architecture.rules import COMPILED_PACKAGES
from tests.repository.architecture.sources import ROOT
from tests.repository.compatibility.member import connect


def test_every_moved_module_imports_with_a_warning():
    for old in MOVED_MODULES:
        sys.modules.pop(old, None)
        with pytest.warns(DeprecationWarning, match="is deprecated") as caught:
            import_module(old)
        assert caught[-1].filename == __file__


def test_every_moved_name_resolves_to_its_replacement():
    for old, new in MOVED_NAMES.items():
        with pytest.warns(DeprecationWarning, match="is deprecated"):
            assert resolve_name(old) is resolve_name(new)


def test_moved_module_is_found_after_the_finders_were_cleared(monkeypatch):
    monkeypatch.setattr(sys, "path_importer_cache", {})
    sys.modules.pop("miniet.report.units", None)
    with pytest.deprecated_call():
        import_module("miniet.report.units")


def test_compiled_package_that_lost_a_module_overrides_its_import_path():
    for package in {old.split(".")[1] for old in MOVED_MODULES} & {*COMPILED_PACKAGES}:
        source = (ROOT / "miniet" / package / "__init__.py").read_text("utf-8")
        assert "__path__ = PackagePath(__path__)" in source, package


def test_pkgutil_lists_only_the_current_modules():
    names = {each.name for each in iter_modules(miniet.__path__)}
    assert "node" in names
    assert "records" not in names


def test_unknown_modules_and_attributes_still_raise_errors():
    with pytest.raises(ImportError):
        import_module("miniet.server.unknown")
    assert not hasattr(import_module("miniet.engine"), "unknown")


def test_renamed_argument_and_attribute_work_with_a_warning():
    with pytest.deprecated_call():
        setup = Setup("a", profile="3.5")
    with pytest.deprecated_call():
        assert setup.profile == setup.emulate == "3.5"
    with pytest.deprecated_call(), pytest.raises(TypeError, match="multiple values"):
        Setup("a", profile="3.5", emulate="3.6")


def test_engine_config_still_requires_its_member_field():
    with pytest.raises(TypeError, match="member"):
        EngineConfig(cluster_id=1)


@pytest.mark.parametrize("prefix", [b"", b"a", b"a\xff", b"\xff"])
def test_deprecated_key_range_prefix_matches_keys_with_the_prefix(prefix):
    with pytest.deprecated_call():
        from miniet.mvcc import KeyRange
    for key in (b"\0", b"a", b"ab", b"a\xff\xff", b"b", b"\xff\0"):
        assert (key in KeyRange.prefix(prefix)) == key.startswith(prefix)


def test_config_accepts_the_deprecated_profile_and_transport_arguments():
    with pytest.deprecated_call() as caught:
        config = miniet.Config(profile="3.5", transport="grpcio")
    assert [each.filename for each in caught] == [__file__] * 2
    copy = replace(config, name="copy")  # does not warn again
    assert (copy.profile, copy.release.line) == ("3.5", "3.5")
    assert not copy.emulates_exactly
    assert replace(config, emulate="3.7").release.line == "3.7"
    with pytest.deprecated_call(), pytest.raises(miniet.ConfigError, match="conflicts"):
        miniet.Config(profile="3.5", emulate="3.6")


@pytest.mark.parametrize("profile", ["3.4", "3.5", "3.6"])
def test_deprecated_profile_setting_accepts_the_flags_of_every_etcd_release(profile):
    flags = split_arguments(["--enable-v2=false", "--compaction-batch-limit=7"])
    flags.append(("next-cluster-version-compatible", "false"))
    variables = {"ETCD_WARNING_APPLY_DURATION": "3s"}
    for config, warnings in (
        read_config([*flags, ("profile", profile)], variables),
        read_config(flags, variables | {"ETCD_PROFILE": profile}),
    ):
        assert config.release.line == profile
        assert (config.compaction_batch_limit, config.warning_apply_duration_s) == (
            7,
            3,
        )
        assert warnings == ["the profile setting is deprecated; use emulate"]
    with pytest.raises(miniet.ConfigError, match="not defined"):
        read_config([*flags, ("emulate", profile)], {})


@pytest.mark.parametrize("emulate", [None, "3.6"])
def test_metrics_removed_from_etcd_are_still_served_unless_a_release_is_emulated(
    emulate,
):
    with miniet.Server(emulate=emulate) as server, connect(server.endpoint) as client:
        metrics = client.http("/metrics")
    assert ("etcd_debugging_mvcc_put_total" in metrics) == (emulate is None)


@pytest.mark.filterwarnings("ignore:miniet.*deprecated:DeprecationWarning")
@pytest.mark.parametrize(
    "name", ["parse_commands", "parse_described", "parse_manifest", "load_yaml"]
)
def test_module_that_was_split_keeps_its_functions(name):
    assert callable(resolve_name(f"miniet.evidence.manifests:{name}"))
