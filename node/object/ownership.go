package object

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
)

const (
	// ownershipWait is how long calls wait while their cell cannot tell whether it owns their object.
	ownershipWait = 8 * time.Second
	// placeTimeout limits the claim of an offered object. Its calls then go to the directory.
	placeTimeout = 3 * time.Second
)

// checkOwner precedes each instance, and reports whether this cell owns the object. If not, it ends the calls and sockets.
func (o *object) checkOwner() bool {
	t := o.term
	err := o.acquire()
	if err == nil {
		return true
	}
	o.closeSockets()
	if elsewhere, ok := errors.AsType[*objectdb.ElsewhereError](err); ok {
		t.mu.Lock() // see term.admit
		defer t.mu.Unlock()
		o.mailbox.Reject(redirectFrame(elsewhere))
	} else if errors.Is(err, replica.ErrNotLeader) {
		t.abort(errTermEnded)
	} else if t.check() {
		o.recordFailure(failureStart, err.Error())
		o.mailbox.Reject(unavailableFrame(err))
	}
	return false
}

// acquire returns nil if this cell owns the object. It first claims one that a caller has offered.
func (o *object) acquire() error {
	t, store := o.term, o.term.service.cfg.Store
	ctx, cancel := context.WithTimeout(t.admitting, ownershipWait)
	defer cancel()

	claim := t.runningClaim(o.ref) // first, because it may succeed at any time
	owned, err := store.AwaitOwns(ctx, t.group, o.ref)
	isUnused := err == nil && !owned.Stored && o.life == nil
	if isUnused && owned.Time == 0 {
		o.meter.MarkNew()
	}
	o.meter.NotePlacement(owned.Placement)

	head := o.offer.Swap(nil)
	elsewhere, _ := errors.AsType[*objectdb.ElsewhereError](err)
	ownerUnknown := elsewhere != nil && !elsewhere.Known
	hasNewHint := head != nil && head.offer.Fixed && !owned.Fixed
	needsClaim := ownerUnknown || (isUnused && hasNewHint)
	if !needsClaim {
		return err
	}

	if claim == nil && head != nil {
		claim = t.startClaim(o.ref, *head.offer)
	}
	hasClaimant := head != nil && head.claimant != nil
	if claim == nil || (ownerUnknown && hasClaimant) {
		return err
	}

	<-claim.done
	if claim.err == nil && claim.cell != t.key.Cell {
		return &objectdb.ElsewhereError{Cell: claim.cell, Known: true}
	}
	_, err = store.AwaitOwns(ctx, t.group, o.ref)
	return err
}

// isInUse reports whether an object has an instance, calls or sockets in a cell. See objectdb.Service.HandleInUse.
func (s *Service) isInUse(g *replica.Group, ref objectdb.Ref) bool {
	s.mu.Lock()
	t := s.terms[group.KeyOf(g)]
	s.mu.Unlock()
	return t != nil && t.find(ref) != nil
}

// isAnyInUse reports whether isInUse holds for any object of a cell.
func (s *Service) isAnyInUse(g *replica.Group) bool {
	s.mu.Lock()
	t := s.terms[group.KeyOf(g)]
	s.mu.Unlock()
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.objects) > 0
}

// A redirect is a FrameRefused with one of these codes. The code 0 means that the term is ending.
const (
	codeElsewhere = 1
	codeSuccessor = 2 // plus the number of the cell
)

func redirectFrame(elsewhere *objectdb.ElsewhereError) mailbox.Frame {
	if !elsewhere.Known {
		return mailbox.Frame{Kind: mailbox.FrameRefused, Code: codeElsewhere}
	}
	return successorFrame(elsewhere.Cell)
}

func successorFrame(successor uint16) mailbox.Frame {
	return mailbox.Frame{Kind: mailbox.FrameRefused, Code: codeSuccessor + int(successor)}
}

func isRedirect(f mailbox.Frame) bool { return f.Kind == mailbox.FrameRefused && f.Code != 0 }

func successorIn(redirect mailbox.Frame) (cell uint16, known bool) {
	return uint16(redirect.Code - codeSuccessor), redirect.Code >= codeSuccessor
}
