package manifest

import (
	"slices"

	"github.com/perigee-edge/perigee"
)

// ServerMemory is the default of limits.memory with isolation = "server", where all requests share it.
const ServerMemory = 512 * perigee.MiB

// IsServer reports whether a function has isolation = "server": a long-lived instance that is placed like a container.
func IsServer(m *perigee.Manifest) bool { return m.Isolation == "server" }

// SharesInstance reports whether one instance serves a function's requests concurrently, and keeps its memory between them.
func SharesInstance(m *perigee.Manifest) bool { return IsServer(m) || m.Isolation == "single" }

// HasOneInstance reports whether a function is a server or a container that runs on only one of its replicas.
func HasOneInstance(fn *perigee.Function) bool {
	return fn.Live != nil && IsServerOrWorker(&fn.Live.Manifest) && SpreadBy(&fn.Live.Manifest, fn.Policy()) == ""
}

// IsServerOrWorker reports whether a function is a server or a container whose program may expect to be the only one. A
// Lambda handler never does.
func IsServerOrWorker(m *perigee.Manifest) bool {
	return IsServer(m) || (m.Container != nil && m.Container.Protocol != perigee.ProtocolLambda)
}

// SpreadBy returns the setting that gives a server or a container several instances, or "".
func SpreadBy(m *perigee.Manifest, p *perigee.Policy) string {
	warm := 0
	for _, n := range p.Warm {
		warm += n
	}
	switch {
	case m.Container != nil && m.Container.Spread:
		return "container.spread"
	case p.Max > 1:
		return "placement.max"
	case warm > 1:
		return "placement.warm"
	case len(p.Pin) > 1:
		return "placement.pin"
	case len(p.Callers) > 0:
		return "placement.callers"
	case m.Steer == "force":
		return `steer = "force"`
	}
	return ""
}

// GatewaysKeepFiles reports whether gateways serve a function's public files from their cache, because no replica near the
// client may or can.
func GatewaysKeepFiles(fn *perigee.Function) bool {
	m := &fn.Live.Manifest
	return (m.Files != "" && SharesInstance(m)) || slices.Contains(fn.Policy().PinExempt, perigee.ExemptFiles)
}

// ProbesAsClient reports whether a function is a container whose probes look like the requests of a client.
func ProbesAsClient(m *perigee.Manifest) bool { return m.Container != nil && !m.IsBackgroundWorker() }

// ChecksSecrets reports whether a function is a container that must start with a changed secret before that is stored.
func ChecksSecrets(m *perigee.Manifest) bool { return m.Container != nil && len(m.Secrets) > 0 }
