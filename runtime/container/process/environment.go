package process

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// withEnvironment adds the settings that only a sandbox has.
func (p *pool) withEnvironment(spec sandbox.Spec) sandbox.Spec {
	spec.Disk = int64(manifest.ContainerDisk(p.manifest))
	if p.lambda == nil {
		// gunicorn and uvicorn take forwarded headers only from these addresses. A later entry overrides this one.
		const trusted = "FORWARDED_ALLOW_IPS=127.0.0.1,::1," + sandbox.GatewayIPv4 + ",::ffff:" + sandbox.GatewayIPv4 + "," + sandbox.GatewayIPv6
		spec.Env = append([]string{trusted}, spec.Env...)
	}
	return spec
}

// refuseEmulator returns an error if the server is AWS's emulator. The builder cannot see one that an entry script starts.
func (in *instance) refuseEmulator() error {
	if in.pool.manifest.Container.Protocol != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(in.inService, inspectTimeout)
	defer cancel()
	programs, _ := in.box.Programs(ctx) // status reports a lost service
	if slices.ContainsFunc(programs, func(name string) bool { return strings.HasPrefix(name, bundle.LambdaEmulator) }) {
		return errors.New(bundle.LambdaEmulatorWarning)
	}
	return nil
}

// closedPortError says that a server has not opened its port, and names those that it has opened.
func (in *instance) closedPortError(port int) error {
	ctx, cancel := context.WithTimeout(in.inService, inspectTimeout)
	defer cancel()
	others, advice := "", "raise container.startup if the program needs longer, listen on $PORT"
	if ports, _ := in.box.Ports(ctx); len(ports) > 0 && !slices.Contains(ports, port) {
		others = ", but the container listens on " + strings.ReplaceAll(strings.Trim(fmt.Sprint(ports), "[]"), " ", " and ")
		advice = "listen on $PORT"
	}
	return fmt.Errorf(`nothing accepts connections on port %d%s: %s, or set container.port; a worker without a port needs container.protocol = "none"`, port, others, advice)
}
