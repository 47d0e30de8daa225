package process

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/bundle/jobs"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// slowRouteTime is how long a start waits for the route to respond. A server that holds a request for longer will hold those of
// its clients too, instead of failing them.
const slowRouteTime = 5 * time.Second

// MissesHandler reports whether the status of a health check shows that it has not reached its handler.
func MissesHandler(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusNotFound
}

// IsStarting reports whether a status is that of a proxy, such as nginx or Thruster, whose app is not up.
func IsStarting(status int) bool {
	return status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout
}

// awaitApp waits until the app behind an open port is up.
func (s *server) awaitApp(ctx context.Context, began time.Time) error {
	p := s.instance.pool
	check := s.checkHealth
	if p.manifest.Health == "" {
		if !manifest.ProbesAsClient(p.manifest) || !jobs.MayProbe(p.manifest) {
			return nil
		}
		check = s.checkRoute
	}
	failure := errors.New("no response")
	for again := true; again; again = backoff.Sleep(ctx, 4*pollInterval(began)) {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			failure = err
		}
	}
	failure = fmt.Errorf("GET %s: %w, with the host %s", p.spec.Probe.URL.Path, failure, p.spec.Probe.Host)

	// A stored revision may have passed its canary run when any status below 500 was healthy. It must keep starting.
	mayServe := p.manifest.Health == "" || (p.spec.Proven && errors.As(failure, new(missedHandlerError)))
	if !mayServe || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return failure
	}
	// This may be the app's own response, as in a maintenance mode, and its other pages may work. A deploy's probe judges it.
	s.instance.output.report(fmt.Sprintf("the start has waited for all of container.startup (%v): if the app was up sooner, set health to a path that shows it", failure))
	return nil
}

func (s *server) checkHealth(ctx context.Context) error {
	status, err := s.sendProbe(ctx)
	switch {
	case err != nil:
		return err
	case status >= http.StatusInternalServerError:
		return fmt.Errorf("status %d", status)
	case MissesHandler(status) && manifest.ProbesAsClient(s.instance.pool.manifest): // on V8, a static file may answer instead
		return missedHandlerError(status)
	}
	return nil
}

// missedHandlerError is the status of a health check that has not reached its handler.
type missedHandlerError int

func (e missedHandlerError) Error() string { return fmt.Sprintf("status %d", int(e)) }

func (s *server) checkRoute(ctx context.Context) error {
	wait, cancel := context.WithTimeout(ctx, slowRouteTime)
	defer cancel()
	status, err := s.sendProbe(wait)
	switch {
	case IsStarting(status):
		return fmt.Errorf("status %d", status)
	case wait.Err() != nil:
		return ctx.Err()
	}
	return err
}

func (s *server) sendProbe(ctx context.Context) (status int, _ error) {
	r := s.instance.pool.spec.Probe.Clone(ctx)
	r.URL.Host, r.RequestURI, r.Close = serverHost, "", true
	resp, err := s.transport.RoundTrip(r)
	if err != nil {
		return 0, err
	}
	resp.Body.Close()
	return resp.StatusCode, nil
}
