package legacy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
)

// Convert starts the conversion of a function's buckets in the background, or of all buckets if function is "".
func (s *Reader) Convert(function string) {
	if function == "" {
		s.groups.StartJob("legacy", "", s.convertAll)
	} else {
		s.startConversion(function)
	}
}

// convertAll starts the conversion of every function that has old buckets.
func (s *Reader) convertAll(context.Context) {
	buckets, err := s.Buckets("")
	functions := map[string]bool{}
	for _, b := range buckets {
		functions[b.Info().Function] = true
	}
	for function := range functions {
		s.startConversion(function)
	}
	if err = errors.Join(err, s.removeIfEmpty()); s.recordConversion("", true, err) {
		s.cfg.Logger.Error("cannot read the state of an earlier release", "err", err)
	}
}

func (s *Reader) startConversion(function string) {
	s.groups.StartJob("convert", function, func(ctx context.Context) {
		err := s.ConvertNow(ctx, function)
		if errors.Is(err, ErrStandbyMayBePromoted) || errors.Is(err, nats.ErrLocked) || ctx.Err() != nil {
			backoff.Sleep(ctx, postponeDelay)
		} else if s.recordConversion(function, true, err) {
			s.cfg.Logger.Error("cannot convert state to the format of this release; retrying", "function", function, "err", err)
		} else if err != nil {
			backoff.Sleep(ctx, retryDelay)
		}
	})
}

// recordConversion notes the start or the result of a conversion, and reports whether the result differs from the
// previous one.
func (s *Reader) recordConversion(function string, done bool, err error) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conversionStartedAt == nil {
		s.conversionStartedAt, s.conversionErrors = map[string]time.Time{}, map[string]error{}
	}
	switch {
	case !done && s.conversionStartedAt[function].IsZero():
		s.conversionStartedAt[function] = time.Now()
	case done && err == nil:
		delete(s.conversionStartedAt, function)
		delete(s.conversionErrors, function)
	case done:
		changed = s.conversionErrors[function] == nil || s.conversionErrors[function].Error() != err.Error()
		s.conversionErrors[function] = err
	}
	return changed
}

func (s *Reader) conversionStatus(function string) (started time.Time, failure error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conversionStartedAt[function], s.conversionErrors[function]
}

// Warning explains why a function's buckets cannot be converted, or why none can be read if function is "". It returns ""
// if the last attempt did not fail.
func (s *Reader) Warning(function string) string {
	switch _, failure := s.conversionStatus(function); {
	case failure == nil:
		return ""
	case function == "":
		return fmt.Sprintf("%s cannot read the state of an earlier release: %v", s.cfg.Self.ID, failure)
	default:
		return fmt.Sprintf("the state of %s is read-only until %s has converted it to the format of this release, which it keeps trying: %v", function, s.cfg.Self.ID, failure)
	}
}

// Serve handles a call to a primary whose buckets are not converted yet. During a long conversion, reads are served from
// the old buckets, which nothing writes to any more.
func (s *Reader) Serve(c *group.Call) (*http.Response, error) {
	s.startConversion(c.Function)
	if c.ReadOnly && c.Kind == s.cfg.Kind && perigee.CheckLabel(c.Name) == nil {
		for _, b := range s.ReadableBuckets(c.Function) {
			if b.Info().Name == c.Name {
				resp, err := s.cfg.Read(b, c.Request)
				if _, final := errors.AsType[*group.StatusError](err); (err == nil || final) && s.groups.ReplicaOf(s.cfg.View(), c.Function) == nil { // otherwise the conversion has finished and may have deleted the old bucket
					return resp, err
				}
			}
		}
	}
	if text := s.Warning(c.Function); text != "" {
		if !c.ReadOnly && s.cfg.Full() != nil { // waiting does not help
			return nil, group.Errorf(http.StatusInsufficientStorage, "%s", text)
		}
		return nil, group.RetryLater("%s", text)
	}
	return nil, group.RetryLater("%s is converting the state of %s to the format of this release", s.cfg.Self.ID, c.Function)
}

// ReadableBuckets returns a primary's old buckets once their conversion has taken too long to wait for.
func (s *Reader) ReadableBuckets(function string) []*nats.Bucket {
	if started, _ := s.conversionStatus(function); started.IsZero() || time.Since(started) <= conversionWait {
		return nil
	}
	buckets, _ := s.Buckets(function) // the conversion reports errors
	return slices.DeleteFunc(buckets, func(b *nats.Bucket) bool { return b.Info().Role != RolePrimary })
}

// ErrStandbyMayBePromoted postpones a conversion; see confirmPrimary.
var ErrStandbyMayBePromoted = errors.New("the standby may have been promoted")

// confirmPrimary checks that the standby has not been promoted, which a node that has just started may not know yet.
// Converting the old primary's buckets would supersede the promoted standby's newer data.
func (s *Reader) confirmPrimary(ctx context.Context, v *perigee.View, function string, h *perigee.Primary) error {
	if h.Standby == "" || v.Desired.Revoked[h.Standby] {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, standbyTimeout)
	defer cancel()
	type keptBucket struct { // the relevant fields of perigee.KeptStore
		Role   string `json:"role"`
		Number uint64 `json:"number"`
	}
	var kept []keptBucket
	body, err := group.RequestFromPeer(ctx, s.cfg.Control(h.Standby), http.MethodGet, "/state/kept?function="+function, nil)
	if err == nil {
		err = json.Unmarshal(body, &kept)
	}

	standby := v.Observed.Nodes[h.Standby]
	down := standby != nil && (standby.State == perigee.NodeDead || standby.State == perigee.NodeLeft)
	tookOver := slices.ContainsFunc(kept, func(k keptBucket) bool { return k.Role != "set aside" && k.Number > h.Number })
	upButSilent := err != nil && !down
	waited := time.Since(s.openedAt) > unreachableStandbyWait
	if !waited && (tookOver || upButSilent) {
		return ErrStandbyMayBePromoted
	}
	return nil
}
