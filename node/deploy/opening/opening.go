// Package opening says which restrictions a change of a function lifts. Restrictions are part of a revision, but the data that
// they protect outlives it, so every command that makes a revision live consults this package. It does no I/O.
//
// To cover another restriction, add an entry to Kinds.
package opening

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// Change replaces one manifest with another. The placement of each is the one in effect, which may be an override.
type Change struct {
	Before, After *perigee.Manifest
	Regions       *perigee.Regions // needed only for hard rules
}

// Kind is a kind of restriction.
type Kind struct {
	Name string

	// Strict restrictions matter in a deploy too, and survive a removal (see record.Restrictions). They are lifted by
	// leaving something out, which an outdated checkout does unnoticed.
	Strict bool
	// BlocksRestore means that a restore refuses to lift the restriction, instead of asking.
	BlocksRestore bool
	// Consent restrictions are lists of the other functions and senders that are admitted.
	Consent bool
	// Line is the manifest line with which an owner makes a function public on purpose. It is "" for other kinds.
	Line string

	lifted func(Change) []string // each result continues "this change ..."
}

// Kinds lists all kinds of restriction. It is never modified.
var Kinds = []Kind{
	{Name: "hard rules", Strict: true, lifted: Change.hardRules},
	{Name: "private", Strict: true, BlocksRestore: true, Line: "private = false", lifted: Change.private},
	{Name: "password", Strict: true, BlocksRestore: true, Line: `password_secret = ""`, lifted: Change.password},
	{Name: "workers_dev", Strict: true, Line: "private = false", lifted: Change.unpublished},
	{Name: "callers", BlocksRestore: true, Consent: true, lifted: Change.callers},
	{Name: "stores", Consent: true, lifted: Change.stores},
	{Name: "queues", Consent: true, lifted: Change.queues},
	{Name: "routes", lifted: Change.routes},
	{Name: "outbound", lifted: Change.outbound},
}

// All selects every kind.
func All(Kind) bool { return true }

// Strict selects the kinds with Kind.Strict.
func Strict(k Kind) bool { return k.Strict }

// BlocksRestore selects the kinds with Kind.BlocksRestore.
func BlocksRestore(k Kind) bool { return k.BlocksRestore }

// Publishes selects the kinds that keep the public out.
func Publishes(k Kind) bool { return k.Line != "" }

// Admits selects the kinds that say who may reach a function or its data, and where.
func Admits(k Kind) bool { return k.Strict || k.Consent }

// InEffect returns a function's live manifest with the placement that applies to it.
func InEffect(fn *perigee.Function) *perigee.Manifest {
	m := fn.Live.Manifest
	m.Placement = *fn.Policy()
	return &m
}

// Opens returns a sentence for each restriction of the selected kinds that the change lifts.
func (c Change) Opens(selected func(Kind) bool) (sentences []string) {
	for _, k := range Kinds {
		if !selected(k) {
			continue
		}
		for _, effect := range k.lifted(c) {
			sentences = append(sentences, fmt.Sprintf("this change of %s %s", c.After.Name, effect))
		}
	}
	return sentences
}

// Lines returns the Kind.Line of each restriction that the change lifts.
func (c Change) Lines() (lines []string) {
	for _, k := range Kinds {
		if Publishes(k) && len(k.lifted(c)) > 0 && !slices.Contains(lines, k.Line) {
			lines = append(lines, k.Line)
		}
	}
	return lines
}

// Except returns the change without its effects on the strict restrictions whose manifest keys the owner has decided.
func (c Change) Except(decided func(key string) bool) Change {
	before := *c.Before
	c.Before = &before

	before.Private = before.Private && !decided("private")
	before.Unpublished = before.Unpublished && !decided("workers_dev")
	if decided("password_secret") {
		before.PasswordSecret = ""
	}

	rules := &before.Placement
	if decided("placement.residency") {
		rules.Residency = nil
	}
	if decided("placement.pin") {
		rules.Pin, rules.PinExempt = nil, nil
	}
	if decided("placement.forbid") {
		rules.Forbid = nil
	}
	if decided("placement.callers") {
		rules.Callers = nil
	}
	return c
}

func (c Change) hardRules() (effects []string) {
	// Loosens names only the first rule, so it gets them one at a time.
	p := &c.Before.Placement
	rules := []perigee.Policy{{Residency: p.Residency}, {Pin: p.Pin, PinExempt: p.PinExempt}, {Forbid: p.Forbid}}
	for i := range p.Callers {
		rules = append(rules, perigee.Policy{Callers: p.Callers[i : i+1]})
	}

	for _, one := range rules {
		if rule := placement.Loosens(&c.After.Placement, &one, c.Regions); rule != "" {
			effects = append(effects, fmt.Sprintf("loosens the hard rule %s, so its requests and data can reach other nodes", rule))
		}
	}
	return effects
}

func (c Change) private() []string {
	if c.Before.Private && !c.After.Private {
		return []string{"removes private = true, so it gets a public URL"}
	}
	return nil
}

func (c Change) password() []string {
	if c.Before.PasswordSecret != "" && c.After.PasswordSecret == "" && !c.After.Private {
		return []string{"removes password_secret, so anyone can open it"}
	}
	return nil
}

func (c Change) unpublished() []string {
	if c.Before.Unpublished && !c.After.Unpublished && !c.After.Private {
		// Releases before 0.7 did not record the setting, so their revisions may still have it.
		return []string{"can make it public, because the revision does not record workers_dev = false"}
	}
	return nil
}

func (c Change) callers() []string {
	if !c.Before.Private {
		return nil
	}
	return additions("allowed_callers", c.Before.AllowedCallers, c.After.AllowedCallers)
}

// stores includes those that Before does not declare, because their data is kept for a while.
func (c Change) stores() (effects []string) {
	for _, s := range manifest.OwnStores(c.After) {
		before, _ := s.Kind.StoredAs(c.Before, s.Stored)
		effects = append(effects, additions(s.Key()+".allowed_functions", before.Allowed, s.Allowed)...)
	}
	return effects
}

func (c Change) queues() (effects []string) {
	for _, queue := range slices.Sorted(maps.Keys(c.After.AllowedSenders)) {
		effects = append(effects, additions("allowed_senders."+queue, c.Before.AllowedSenders[queue], c.After.AllowedSenders[queue])...)
	}
	for _, t := range c.After.On {
		hasAllKeys := func(before perigee.Trigger) bool {
			return before.Queue == t.Queue && len(added(strings.Fields(before.Key), strings.Fields(t.Key))) == 0
		}
		if t.Key != "" && !slices.ContainsFunc(c.Before.On, hasAllKeys) {
			effects = append(effects, fmt.Sprintf("admits external senders to the queue %s with a key that it now refuses", t.Queue))
		}
	}
	return effects
}

func (c Change) routes() (effects []string) {
	if c.After.Private || c.Before.Private { // private names the change
		return nil
	}

	const domain = "DOMAIN" // no host has capitals
	for _, r := range c.After.FullRoutes(domain) {
		covers := func(before perigee.Route) bool {
			return before.Host == r.Host && strings.HasPrefix(r.Path+"/", strings.TrimSuffix(before.Path, "/")+"/")
		}
		if slices.ContainsFunc(c.Before.FullRoutes(domain), covers) {
			continue
		}
		if strings.HasSuffix(r.Host, domain) {
			r.Host = "its default host"
		}
		effects = append(effects, fmt.Sprintf("adds a route for %s on %s", r.Path, r.Host))
	}
	return effects
}

func (c Change) outbound() []string {
	effects := additions("outbound", c.Before.Outbound, c.After.Outbound)
	if next := cmp.Or(c.After.Next, "files"); next != "files" && next != c.Before.Next {
		effects = append(effects, "passes its requests on to "+next)
	}
	return effects
}

// additions compares entries as text. A wildcard does not cover a name that it matches, which may be in another environment.
func additions(key string, before, after []string) []string {
	if entries := added(before, after); len(entries) > 0 {
		return []string{fmt.Sprintf("adds %s to %s", strings.Join(entries, ", "), key)}
	}
	return nil
}

func added(before, after []string) []string {
	return slices.DeleteFunc(slices.Clone(after), func(entry string) bool { return slices.Contains(before, entry) })
}
