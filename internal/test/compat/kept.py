"""kept.py NAME OLD.json NEW.json prints the values of OLD that are missing or different in NEW. Additions are allowed.

List entries are matched by an identifying key (id, node, name, host, ...), or else by position. Usage counters may grow.
"""
import json
import re
import sys

# Keys whose values vary over time or between nodes.
VOLATILE = re.compile(r"""(^|\.)(rtt\w*|distance\w*|warmth|wanted|load\w*|since|uptime\w*|now|seen|last_seen|age\w*|state|at|as_of|calls|version|release|expires|days|not_after|
    clock\w*|offset\w*|cpu|memory|free|disk\w*|address|over|via|skew\w*|pid|started|incarnation|bytes|tunnels|digest|round_trip\w*|ms|holders|chance|median|
    draining|digests|hlc|certificate_\w*|last|records|scrub\w*|process\w*|member\w*|self\w*|warm_on|copies)(\.|\[|$)""", re.X)
NAMES = [("function", "revision", "region", "caller"), ("function", "name"), ("node",), ("id",), ("name",), ("host", "path"), ("host",), ("region",), ("code",)]

def by_name(items):
    for names in NAMES:
        if all(isinstance(i, dict) and any(n in i for n in names) for i in items):
            found = {"/".join(str(i.get(n, "")) for n in names): i for i in items}
            if len(found) == len(items):
                return found
    return {str(n): i for n, i in enumerate(items)}

def lost(path, old, new, grows):
    if VOLATILE.search(path):
        return
    if isinstance(old, dict) and isinstance(new, dict):
        for k, v in old.items():
            if VOLATILE.search(f"{path}.{k}"):
                continue
            if k not in new:
                yield f"{path}.{k} is missing (was {json.dumps(v)[:100]})"
            else:
                yield from lost(f"{path}.{k}", v, new[k], grows)
    elif isinstance(old, list) and isinstance(new, list):
        have = by_name(new)
        for k, v in by_name(old).items():
            if k not in have:
                yield f"{path}[{k}] is missing (was {json.dumps(v)[:100]})"
            else:
                yield from lost(f"{path}[{k}]", v, have[k], grows)
    elif grows and isinstance(old, int) and isinstance(new, int) and not isinstance(old, bool):
        if new < old:
            yield f"{path} was {old} and is {new}"
    elif old != new:
        yield f"{path} was {json.dumps(old)[:100]} and is {json.dumps(new)[:100]}"

def main():
    name, old, new = sys.argv[1:]
    try:
        a, b = json.load(open(old)), json.load(open(new))
    except ValueError as e:
        sys.exit(f"{name}: invalid JSON: {e}")
    found = list(lost(name, a, b, name == "usage"))
    print("\n".join(found), end="\n" if found else "")
    sys.exit(1 if found else 0)

main()
