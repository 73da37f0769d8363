#!/bin/sh
# Collects evidence about the memory of one etcd member, for `miniet doctor ARCHIVE`.
# Run it as root on the member's node: sh collect.sh [PID]
#
# It only reads. The archive holds metrics, a heap profile, files from /proc and the
# cgroup, and the log messages that the doctor reads. These have key names and client
# addresses, but no values, tokens or private keys.
#
# ENDPOINT  client URL; default: the member's own
# ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY  TLS files; default: the member's own
# LOG       log file; default: that of the pod, container or unit
# INTERVAL  seconds between the two scrapes; default: 5
# OUTPUT    archive to write, or - for stdout
set -u
umask 077
export LC_ALL=C
# The only flags and variables that are copied.
FLAGS='@FLAGS@'
VARIABLES="ETCD_($(echo "$FLAGS" | tr 'a-z-' 'A-Z_'))|@VARIABLES@"

warn() { echo "collect: $*" >&2; }
fail() { warn "$*"; exit 2; }

command -v curl >/dev/null || fail "curl is not installed"
pid=${1:-$(grep -ls '/member/snap/db$' /proc/[0-9]*/maps | cut -d/ -f3 | xargs)}
case $pid in
'') fail "found no etcd; run this as root on its node" ;;
*[!0-9]*) fail "pass the ID of one etcd process: $pid" ;;
esac
proc=/proc/$pid
db=$(sed -n 's|^[^/]*\(/.*/member/snap/db\)$|\1|p' "$proc/maps" | head -n 1)
[ -n "$db" ] || fail "process $pid is not etcd, or cannot be read; run this as root"
name=etcd-$(uname -n)-$pid-$(date -u +%Y%m%dT%H%M%SZ)
work=$(mktemp -d) && out=$work/$name && mkdir "$out" || exit 2
trap 'rm -rf "$work"' EXIT
trap 'exit 2' HUP INT TERM

words() { tr '\000\n' '\n ' <"$proc/$1"; }
flags() { # as --name=value
    words cmdline | awk 'NR == 1 { next }
        /^--?[a-z]/ { if (name) print name "=true"; sub(/^-+/, "--"); name = /=/ ? "" : $0 }
        /^--[a-z]/ { if (!name) print; next }
        name { print name "=" $0; name = "" }
        END { if (name) print name "=true" }'
}
inside() { case $1 in /*) echo "$proc/root$1" ;; ?*) echo "$proc/cwd/$1" ;; esac; }
given() {
    { words environ | sed -n "s/^ETCD_$(echo "$1" | tr 'a-z-' 'A-Z_')=//p"
      flags | sed -n "s/^--$1=//p"; } | tail -n 1
}
config=$(inside "$(given config-file)")
grep -qi etcd "$proc/comm" || config=$proc/root${db%/member/snap/db}/config # k3s
[ -f "$config" ] || config=
setting() {
    [ -n "$config" ] || { given "$1"; return; }
    tr -d "\"'" <"$config" | sed -n "s/^ *$1: *\([^ #]*\).*/\1/p" | head -n 1
}
url() {
    setting "$1" | tr , '\n' | grep '^http' | sed 's/0\.0\.0\.0/127.0.0.1/; s/\[::]/[::1]/' |
        sort -t/ -k3 | awk '/127\.0\.0\.1|localhost/ || NR == 1 { url = $0 } END { print url }'
}

endpoint=${ENDPOINT:-$(url listen-client-http-urls)}
endpoint=${endpoint:-$(url listen-client-urls)}
endpoint=${endpoint:-http://localhost:2379}
ca=${ETCDCTL_CACERT:-$(inside "$(setting trusted-ca-file)")}
cert=${ETCDCTL_CERT:-$(inside "$(setting cert-file)")}
key=${ETCDCTL_KEY:-$(inside "$(setting key-file)")}
fetch() {
    set -- curl -q -fsSg --noproxy '*' -m 30 ${ca:+--cacert "$ca"} \
        ${cert:+--cert "$cert"} ${key:+--key "$key"} "$@"
    # From another network, the member's address could lead to another server.
    if [ -z "${ENDPOINT:-}" ] && [ "$(readlink "$proc/ns/net")" != "$(readlink /proc/self/ns/net)" ]; then
        set -- nsenter -t "$pid" -n "$@"
    fi
    "$@"
}
download() { # a failed transfer may have written a part
    file=$out/$1 && shift
    fetch -o "$file" "$@" 2>/dev/null || { rm -f "$file"; return 1; }
}
since_boot() { awk -v s="$1" '$1 == "btime" { printf "%.2f\n", $2 + s }' /proc/stat; }
scrape() {
    other=$(url listen-metrics-urls)
    if fetch -o "$work/page" "$endpoint/metrics" ||
        { [ -n "$other" ] && fetch -o "$work/page" "$other/metrics"; }; then
        echo "# scraped at $(since_boot "$(cut -d' ' -f1 /proc/uptime)")" |
            cat - "$work/page" >"$out/$1"
    else
        warn "cannot read the metrics; set ENDPOINT and the ETCDCTL_* variables"
    fi
}

section() { echo "==> $1 $2"; sed 's/^/|/'; }
copy() { for file; do [ -r "$file" ] && sed "" "$file" | section file "$file"; done; }
safe() { tr -d "\"'" | sed -E '/auth.token|AUTH_TOKEN/s/,.*//'; }
cgroup=$(sed -En 's/^[0-9]+:([^:]*,)?memory(,[^:]*)?://p' "$proc/cgroup")
hierarchy=' - cgroup .*memory'
[ -n "$cgroup" ] || { cgroup=$(sed -n 's/^0:://p' "$proc/cgroup"); hierarchy=' - cgroup2 '; }
host() {
    echo "miniet host copy 1"
    echo "$pid" | section fact pid
    uname -n | section fact node
    since_boot "$(cut -d' ' -f1 /proc/uptime)" | section fact time
    since_boot "$(sed 's/.*) //' "$proc/stat" | awk '{ print $20 / 100 }' OFMT=%.2f)" | section fact started
    copy "$proc/comm" "$proc/status" "$proc/smaps" "$proc/smaps_rollup" "$proc/cgroup" "$proc"/net/tcp*
    grep '/member/snap/db$' "$proc/maps" | section file "$proc/maps"
    { echo etcd; flags | grep -E "^--($FLAGS)=" | safe; } | section words "$proc/cmdline"
    words environ | grep -E "^($VARIABLES)=" | safe | section words "$proc/environ"
    [ -n "$config" ] && grep -E "^($FLAGS):" "$config" | safe | section file "$config"
    readlink "$proc/cwd" | section link "$proc/cwd"
    # A connection may close while ls lists the descriptors.
    # shellcheck disable=SC2012
    wal=$(ls -ln "$proc/fd/" 2>/dev/null | sed -n 's/.* -> \(.*\.wal\)$/\1/p' | head -n 1)
    echo "$wal" | section links "$proc/fd"
    for file in "$db" "$wal"; do
        # shellcheck disable=SC2012
        [ -n "$file" ] && ls -lnsk "$proc/root${file%/*}/" | section sizes "$proc/root${file%/*}"
    done
    for at in /proc/self "$proc"; do # without the sources and options of other mounts
        sed '/ - cgroup/!s/\( - [^ ]*\) .*/\1 - -/' "$at/mountinfo" | section file "$at/mountinfo"
    done
    grep -e "$hierarchy" /proc/self/mountinfo | while read -r _ _ _ root top _; do
        at=$top${cgroup#"${root%/}"} && at=${at%/}
        for file in cgroup.procs memory.stat memory.events memory.current memory.peak \
            memory.oom_control memory.usage_in_bytes memory.max_usage_in_bytes \
            memory.limit_in_bytes memory.kmem.usage_in_bytes; do copy "$at/$file"; done
        while [ "${#at}" -ge "${#top}" ]; do copy "$at/memory.max" "$at/memory.high" "$at/memory.oom.group"; at=${at%/*}; done
    done
}

pod=$(echo "$cgroup" | sed -En 's/.*[/-]pod([0-9a-f_-]{32,}).*/\1/p')
container=$(echo "$cgroup" | sed -En 's/.*[/-]([0-9a-f]{64}).*/\1/p')
case $cgroup in *libpod*) runtime=podman ;; *) runtime=docker ;; esac
log() { # tail seeks, so a huge file does not displace the page cache
    if [ -n "${LOG:-}" ]; then tail -n 200000 "$LOG"
    elif [ -f "$proc/fd/2" ]; then tail -n 200000 "$proc/fd/2"
    elif [ -n "$pod" ]; then cat /var/log/pods/*_"$(echo "$pod" | tr _ -)"/etcd/*.log
    elif [ -n "$container" ]; then "$runtime" logs --tail 200000 "$container" 2>&1
    # The journal of a session or scope would be that of other programs.
    else [ "${cgroup##*.}" = service ] && journalctl -q -o short-iso -n 200000 -u "${cgroup##*/}"
    fi
}
known_messages() { # each line is rebuilt from the parts that are listed here
    awk '
    function take() { # consume the last match, and return it
        found = substr(rest, RSTART, RLENGTH); rest = substr(rest, RSTART + RLENGTH)
        return found
    }
    function request(text, is_escaped,    saved, kept) { # protobuf text
        saved = rest; rest = text
        while (is_escaped ? match(rest, /[A-Za-z_]+: ?(\\"([^\\]|\\[^\\"]|\\\\([^\\]|\\.))*\\"|[A-Za-z0-9]*)/) \
                          : match(rest, /[A-Za-z_]+: ?("([^"\\]|\\.)*"|[A-Za-z0-9]*)/))
            if (take() ~ /^(@REQUEST_FIELDS@):/) kept = kept found " "
        rest = saved
        return kept
    }
    function record(stamp, caller, message,    name, value, kept, is_rejection) {
        while (match(rest, /"[^"\\]*": ?("([^"\\]|\\.)*"|\[[^]]*\]|[-+.0-9a-z]+)/)) {
            name = substr(take(), 2); sub(/".*/, "", name)
            value = substr(found, length(name) + 4); sub(/^ /, "", value)
            if (name == "ts") stamp = value
            else if (name == "caller") caller = value
            else if (name == "msg") message = value
            else if (name == "error") { if (is_rejection = value ~ /^"(@REJECTIONS@)"$/) kept = kept "," found }
            else if (name ~ /^(request|request content|response)$/) kept = kept ",\"" name "\":\"" request(value, 1) "\""
            else if (name ~ /^(@LOG_FIELDS@)$/) kept = kept "," found
        }
        if (message !~ /^"(@MESSAGES@)"$/) { if (!is_rejection) return; message = "\"\"" }
        if (stamp && caller) print "{\"ts\":" stamp ",\"caller\":" caller ",\"msg\":" message kept "}"
    }
    function quoted() { return match(rest, /"([^"\\]|\\.)*"/) ? take() : "" }
    function text_line(    kept, result) { # the format of 3.4 and older
        if (match(rest, /^(@TEXT_MESSAGES@)/)) return take()
        if (match(rest, /^start time = [^"]*, request content = /)) return take() request(rest, 0)
        if (match(rest, /^(read-only range )?request "/)) {
            RLENGTH--; kept = take() "\"" request(quoted(), 1) "\" with result \""
            result = quoted()
            kept = kept (result ~ /^"error:(@REJECTIONS@)"$/ ? substr(result, 2) : request(result, 1) "\"")
            if (match(rest, /^ took too long [(][^)]*[)]/)) return kept take()
        }
        if (match($0, /err is (@REJECTIONS@) *$/)) return substr($0, RSTART)
        if (rest ~ /^\/health/ && match(rest, /(memberID:[0-9]+ +alarm:|ALARM )[A-Z]+/)) return "/health " take()
    }
    {
        rest = $0
        if (sub(/^[{]"log": ?"/, "", rest)) { # a file of Docker
            sub(/(\\n)?"(,"stream":"[a-z]*")?(,"time":"[^"]*")?[}]$/, "", rest)
            line = ""
            while (match(rest, /\\(["\\t]|u003[ce])/)) {
                line = line substr(rest, 1, RSTART - 1); take()
                line = line (found == "\\t" ? "\t" : found ~ /3c/ ? "<" : found ~ /3e/ ? ">" : substr(found, 2))
            }
            $0 = rest = line rest
        }
        stamp = match($0, /[0-9][0-9][0-9][0-9][-\/][0-9-]+[\/0-9]*[T ][0-9:.]+(Z|[-+][0-9:]+)?|^[A-Z][a-z][a-z] +[0-9]+ [0-9:]+/) \
            ? substr($0, RSTART, RLENGTH) : ""
        if (match(rest, /^[^{"]*[{]"(level|ts)":/)) record()
        else if (match(rest, /\t[^\t"\\]+[.]go:[0-9]+\t[^\t"\\]*(\t|$)/)) {
            split(take(), column, "\t")
            record("\"" stamp "\"", "\"" column[2] "\"", "\"" column[3] "\"")
        } else if (match(rest, /fatal error: (runtime: )?(out of memory|cannot allocate memory)$/) ||
            match(rest, /[^ ]+[.]service: (Failed with result .oom-kill|systemd-oomd killed|A process of this unit has been killed by the OOM killer).?/))
            print stamp " " take()
        else if (match(rest, /^[^"]* ([A-Z] [|] [a-z0-9\/]+|INFO): /) || match(rest, /^[^"]* etcd(\[[0-9]+\])?: /)) {
            take()
            if (kept = text_line()) print stamp " I | etcdserver: " kept
        }
    }'
}
kills() { # only those in the member's pod or cgroup
    { journalctl -qk -o short-iso | grep . || dmesg || : >"$work/no-kills"; } 2>/dev/null |
        awk -v pod="$pod" -v at="$cgroup" '
        /task_memcg=|Task in / { own = pod ? index($0, pod) : index($0, "task_memcg=" at ",") + index($0, "Task in " at " ") }
        own && /task_memcg=|Killed process|memory.oom.group set/'
}

warn "reading process $pid at $endpoint"
scrape metrics-1.txt
sleep "${INTERVAL:-5}"
scrape metrics-2.txt
host >"$out/host.txt"
download heap.pb.gz "$endpoint/debug/pprof/heap" || warn "no heap profile; it needs --enable-pprof"
download status.json -d '{}' "$endpoint/v3/maintenance/status" || warn "no status, so alarms may be missing"
{ log || : >"$work/no-log"; } | tail -n 200000 | known_messages >"$out/etcd.log"
[ -e "$work/no-log" ] && : >"$out/etcd.log"
[ -s "$out/etcd.log" ] || warn "cannot read etcd's log, or it has no message that the doctor reads; set LOG to its file"
kills >"$out/kernel.log"
[ -e "$work/no-kills" ] && warn "cannot read the kernel log, so OOM kills may be missing"
for file in "$out"/*; do [ -s "$file" ] || rm "$file"; done
OUTPUT=${OUTPUT:-$name.tar.gz}
[ "$OUTPUT" = - ] && { tar -C "$work" -czf - "$name"; exit; }
(set -C && tar -C "$work" -czf - "$name" >"$OUTPUT") || fail "cannot write $OUTPUT"
warn "wrote $OUTPUT; read it with: miniet doctor $OUTPUT"
