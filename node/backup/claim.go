package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/storage/blob"
)

// With conditional writes, the service decides which writer gets the number of a segment. Without them, a deposed primary's
// upload could arrive at any later time and overwrite its successor's. Writers then take turns as the proposers of Paxos do:
//
//  1. A writer stores a claim that outranks all others, and then makes sure that it knows the newest segment.
//  2. The names of its segments end with its claim, so no two writers share a key. For each number, the latest claim counts.
//  3. A segment is saved once a listing after its upload shows no later claim. Every later writer will find it in step 1.
//
// This needs no clock, only listings that include all finished uploads. A claim is TERM-RANDOM, and the latest sorts first.
// The term alone would not do, because a node with an old disk can repeat it. Claims would work on every service, but they
// double the requests.

const (
	claimsDir      = "claims/"
	claimSeparator = "_by_"
	claimRandom    = 16 // characters
)

// termOf returns 0 unless its argument is a claim.
func termOf(claim string) uint64 {
	term, random, _ := strings.Cut(claim, "-")
	if len(random) != claimRandom {
		return 0
	}
	return parseNumber(term)
}

func (st Stream) claimedKey(number uint64, claim string) string {
	if claim == "" {
		return st.segmentKey(number)
	}
	return st.segmentKey(number) + claimSeparator + claim
}

func withoutClaim(key string) string {
	key, _, _ = strings.Cut(key, claimSeparator)
	return key
}

// createAfter saves the segment that follows head, and returns its claim. A stream that has claims keeps using them.
func (st Stream) createAfter(ctx context.Context, head *Segment, data []byte) (claim string, err error) {
	if st.site.bucket.Conditional() && head.claim == "" {
		err := st.site.bucket.Create(ctx, st.segmentKey(head.Number+1), data)
		if errors.Is(err, blob.ErrPrecondition) {
			return "", ErrConflict
		}
		return "", err
	}
	// An upload that fails may still arrive, so its claim is never used again.
	tail, _ := st.site.tails.LoadAndDelete(st.dir)
	claim = head.claim
	if tail != st.claimedKey(head.Number, claim) {
		if claim, err = st.takeOver(ctx, head); err != nil {
			return "", err
		}
	}
	key := st.claimedKey(head.Number+1, claim)
	earlier, err := st.createClaimed(ctx, claim, key, data)
	if err != nil {
		return "", err
	}
	st.site.tails.Store(st.dir, key)
	if len(earlier) > 0 {
		_ = st.site.deleteAfter(ctx, st.dir+claimsDir, claim) // the next segment tries again
	}
	return claim, nil
}

// takeOver returns a new claim, after which head is final.
func (st Stream) takeOver(ctx context.Context, head *Segment) (string, error) {
	claims, err := st.claims(ctx)
	if err != nil {
		return "", err
	}
	term := termOf(head.claim) // someone may have deleted the claims
	if len(claims) > 0 {
		term = max(term, termOf(claims[0]))
	}
	claim := segmentName(term+1) + "-" + strings.ToLower(rand.Text()[:claimRandom])
	earlier, err := st.createClaimed(ctx, claim, st.dir+claimsDir+claim, []byte("claimed\n"))
	if err != nil {
		return "", err
	}
	switch newest, err := st.lastUpTo(ctx, maxSegment); {
	case err != nil:
		return "", err
	case newest.number != head.Number || newest.claim != head.claim:
		return "", ErrConflict
	case head.claim == "" || !head.HasCopy() || slices.Index(earlier, head.claim) == 0:
		return claim, nil
	}
	// A writer in between may be uploading another segment with the number of head, which this duplicate outranks.
	o, err := st.site.fetch(ctx, st.claimedKey(head.Number, head.claim), maxObjectBytes)
	if err == nil {
		_, err = st.createClaimed(ctx, claim, st.claimedKey(head.Number, claim), o.raw)
	}
	return claim, err
}

// createClaimed uploads an object, and returns ErrConflict unless the claim is then the latest. It returns the other claims.
func (st Stream) createClaimed(ctx context.Context, claim, key string, data []byte) (earlier []string, err error) {
	if err := st.site.createOwn(ctx, key, data); err != nil {
		return nil, err
	}
	claims, err := st.claims(ctx)
	if err != nil {
		return nil, err
	}
	if slices.Index(claims, claim) != 0 {
		return nil, ErrConflict
	}
	return claims[1:], nil
}

// claims returns the latest first.
func (st Stream) claims(ctx context.Context) (claims []string, err error) {
	entries, err := st.site.bucket.List(ctx, st.dir+claimsDir, "", 0)
	for _, e := range entries {
		if termOf(e.Name) > 0 {
			claims = append(claims, e.Name)
		}
	}
	return claims, err
}

func (st Stream) isContested(ctx context.Context, head *Segment) (bool, error) {
	if head.claim == "" {
		return false, nil
	}
	claims, err := st.claims(ctx)
	return len(claims) > 0 && claims[0] < head.claim, err
}
