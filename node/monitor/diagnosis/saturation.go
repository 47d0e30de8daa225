package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	// saturatedContention is the fraction of the time in which guests must have waited for a CPU. Bursts stay below it.
	saturatedContention = 0.75
	// memoryShortageWindow is how long memory counts as saturated after a refusal.
	memoryShortageWindow = 10 * time.Second
	// refusalWindow is the same for outbound calls and client connections. It is longer, because they leave no other trace.
	refusalWindow   = time.Minute
	maxNamedHolders = 5
)

// saturationWarnings reports the resources that this node is short of, and the functions that hold them.
func (s *Snapshot) saturationWarnings() []admin.Problem {
	return slices.Concat(s.cpuSaturation(), s.memorySaturation(), s.outboundSaturation(), s.refusedConnections(), s.missingHTTP2Limits(), s.unsupportedCPU())
}

func (s *Snapshot) cpuSaturation() []admin.Problem {
	if s.CPU.Contention < saturatedContention {
		return nil
	}
	var total time.Duration
	for _, used := range s.CPU.ByFunction {
		total += used
	}
	holders, list := largestHolders(s.CPU.ByFunction, func(used time.Duration) string { return fmt.Sprintf("%d%%", 100*used/total) })
	return s.saturation(admin.ProblemCPUSaturated, holders, publicText("the CPUs of %s are saturated, mostly by ", s.Self.ID).then(list,
		publicText(": look for loops or excess traffic there, set limits.fuel or limits.concurrency%s", s.machineAdvice(", or add a node"))))
}

func (s *Snapshot) memorySaturation() []admin.Problem {
	held, refused := map[string]perigee.Bytes{}, false
	for _, u := range s.Memory {
		held[u.Function] = u.BytesAtShortage
		refused = refused || s.Now.Sub(u.LastRefusal) < memoryShortageWindow
	}
	if !refused {
		return nil
	}
	holders, list := largestHolders(held, func(b perigee.Bytes) string { return fmt.Sprintf("%d MiB", b/perigee.MiB) })
	return s.saturation(admin.ProblemMemorySaturated, holders, publicText("%s has refused work for lack of memory, which was mostly held by ", s.Self.ID).then(list,
		publicText(": look for slow origins or excess traffic there, set limits.concurrency%s", s.machineAdvice(", raise memory in node.toml, or add a node"))))
}

func (s *Snapshot) outboundSaturation() []admin.Problem {
	if s.Now.Sub(s.OutboundRefusedAt) >= refusalWindow {
		return nil
	}
	holders, list := largestHolders(s.OutboundCalls, strconv.Itoa)
	return s.saturation(admin.ProblemOutboundSaturated, holders, publicText("%s has refused outbound calls, because too many were open, mostly by ", s.Self.ID).then(list,
		publicText(": look for slow origins there%s", s.machineAdvice(", raise memory in node.toml and the limit on open files, or add a node"))))
}

// refusedConnections reports the connection limits. Any client can exceed its own, so that does not affect the verdict.
func (s *Snapshot) refusedConnections() []admin.Problem {
	switch {
	case s.Now.Sub(s.ConnectionsFullAt) < refusalWindow:
		return s.ownProblems(admin.ProblemConnectionsRefused, admin.SeverityWarning, "perigee usage", []string{fmt.Sprintf(
			"%s has refused client connections, because too many are open%s",
			s.Self.ID, s.machineAdvice(": raise max_connections in node.toml and the limit on open files, or add a node"))})
	case s.Now.Sub(s.ClientCrowdedAt) < refusalWindow:
		return s.ownProblems(admin.ProblemConnectionsRefused, admin.SeverityInfo, "", []string{fmt.Sprintf(
			"%s has refused connections from an address that reached max_connections_per_ip, which its log names: raise the limit, or list a load balancer in trusted_proxies or proxy_protocol", s.Self.ID)})
	}
	return nil
}

// missingHTTP2Limits reports a gateway whose clients could exhaust its CPUs and memory.
func (s *Snapshot) missingHTTP2Limits() []admin.Problem {
	if !s.LacksHTTP2Limits {
		return nil
	}
	return s.ownProblems(admin.ProblemHTTP2Unlimited, admin.SeverityWarning, "perigee node ls", []string{fmt.Sprintf(
		"%s does not limit the frames and upload buffers of HTTP/2 clients, because the Go release that built it bypasses those limits: build Perigee with a Go release that docs/start/install.md names, and upgrade the node", s.Self.ID)})
}

// unsupportedCPU reports a node that cannot compile WebAssembly.
func (s *Snapshot) unsupportedCPU() []admin.Problem {
	if s.CPUError == nil {
		return nil
	}
	return s.ownProblems(admin.ProblemCPUUnsupported, admin.SeverityWarning, "perigee node ls", []string{fmt.Sprintf("on %s, %v", s.Self.ID, s.CPUError)})
}

// machineAdvice returns the end of a message, unless the cluster has neither machines nor a node.toml to change.
func (s *Snapshot) machineAdvice(text string) string {
	if s.Simulated {
		return ""
	}
	return text
}

func (s *Snapshot) saturation(kind admin.ProblemKind, holders []string, m scopedText) []admin.Problem {
	if len(holders) == 0 {
		return nil
	}
	p := s.ownProblemWithParts(kind, "perigee usage", m)
	p.Functions = slices.Sorted(slices.Values(holders))
	return []admin.Problem{p}
}

// largestHolders returns the functions that hold more than half as much as the largest, and lists them with their amounts.
func largestHolders[T ~int | ~int64](amounts map[string]T, format func(T) string) (holders []string, list scopedText) {
	names := slices.SortedFunc(maps.Keys(amounts), func(a, b string) int {
		return cmp.Or(cmp.Compare(amounts[b], amounts[a]), cmp.Compare(a, b))
	})
	separator := ""
	for _, name := range names[:min(len(names), maxNamedHolders)] {
		if amounts[name] > amounts[names[0]]/2 {
			holders = append(holders, name)
			list = list.then(publicText("%s", separator), functionText(name, name), publicText(" (%s)", format(amounts[name])))
			separator = ", "
		}
	}
	return holders, list
}
