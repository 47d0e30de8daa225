package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// searchFlags has the filters that tail and logs share, and collects what the nodes say about their records.
type searchFlags struct {
	admin.Search
	since, until string

	answered bool     // some node has described its records
	oldest   []string // for each node that has any
}

func (s *searchFlags) register(f *pflag.FlagSet, what, texts string) {
	f.StringVar(&s.since, "since", "", "show only "+what+" at or after this `TIME`, or of this age, like 10m or 2d")
	f.StringVar(&s.until, "until", "", "show only "+what+" before this `TIME` or age")
	f.StringVar(&s.Host, "host", "", "show only "+what+" for this `HOST`")
	f.StringVar(&s.Text, "text", "", "show only "+what+" with this `TEXT`"+texts+", in any letter case")
}

// parse sets the period. Ages count back from now.
func (s *searchFlags) parse(now time.Time) (err error) {
	if s.Since, err = parseTimeBound(s.since, now); err != nil {
		return usageErrorf("--since: %w", err)
	}
	if s.Since.Equal(now) { // an age of zero means everything
		s.Since = time.Time{}
	}
	if s.Until, err = parseTimeBound(s.until, now); err != nil {
		return usageErrorf("--until: %w", err)
	}
	if !s.Until.IsZero() && !s.Since.Before(s.Until) {
		return usageErrorf("--since must be earlier than --until")
	}
	if _, err := admin.ParseSearch(url.Values{"host": {s.Host}}); err != nil {
		return usageErrorf("--host: %w", err)
	}
	return nil
}

// useClusterClock repeats parse with the cluster's clock, which may differ from ours.
func (s *searchFlags) useClusterClock(ctx context.Context, p *admin.UserClient) error {
	if s.Since.IsZero() && s.Until.IsZero() {
		return nil
	}
	status, err := p.Status(ctx)
	if err != nil {
		return err
	}
	return s.parse(status.Now.Time().Local())
}

// note takes a node's description of its records, and prints its warning.
func (s *searchFlags) note(w io.Writer, node perigee.NodeID, kept *admin.Kept) {
	s.answered = true
	if kept.Warning != "" {
		fmt.Fprintf(w, "%s: %s\n", node, kept.Warning)
	}
	if !kept.Since.IsZero() {
		s.oldest = append(s.oldest, fmt.Sprintf("%s on %s", kept.Since.Local().Format(secondLayout), node))
	}
}

// checkAnswered must be called before the first result is printed. The nodes describe their records first, unless the
// connected one runs a release that ignores the filters.
func (s *searchFlags) checkAnswered(usesOtherFilters bool) error {
	if !s.answered && (usesOtherFilters || s.Search != admin.Search{Since: s.Since}) {
		return errors.New("the connected node runs an earlier release, which cannot apply these filters: upgrade it, or use another node")
	}
	return nil
}

// printOldest says how far back the records go.
func (s *searchFlags) printOldest(w io.Writer, what string) {
	if len(s.oldest) > 0 {
		slices.Sort(s.oldest)
		fmt.Fprintf(w, "%s go back to %s\n", what, strings.Join(s.oldest, ", "))
	}
}
