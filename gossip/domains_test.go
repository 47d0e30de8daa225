package gossip

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

const customerHost = "shop.customer.example"

func (w *world) userClaim(who, function string, removed bool) []byte {
	return w.sign(who, nil, &record.Domain{Function: function, Host: customerHost, Removed: removed})
}

// nodeClaim returns a claim that a node without roles makes for the function "shops".
func (w *world) nodeClaim(host string, deployment perigee.Digest) []byte {
	chain := w.chain(perigee.NodeClaims{ID: "fra-2", Region: "fra"})
	return w.sign("fra-2", nil, &record.Domain{Function: "shops", Host: host, Deployment: deployment, Chain: chain})
}

func (w *world) domainState(claim []byte, p perigee.DomainProgress, roles ...perigee.Role) []byte {
	e := w.parsed(claim)[0]
	function, host := e.domainOf()
	chain := w.chain(perigee.NodeClaims{ID: "fra-3", Region: "fra", Roles: roles})
	return w.sign("fra-3", nil, &record.DomainState{Function: function, Host: host, Claimed: e.rec.HLC, Progress: p, Chain: chain})
}

func (w *world) verified(claim []byte, at, issued int64) []byte {
	return w.domainState(claim, perigee.DomainProgress{State: perigee.DomainActive, Verified: at, Issued: issued}, perigee.RoleIssuer)
}

// merged returns a node that has received records from peers, one by one.
func (w *world) merged(records ...[]byte) *Core {
	c, _, err := coreFromRecords(w.genesis, nil, checkTestManifest)
	w.must(err)
	for _, raw := range records {
		if e := w.parsed(raw); !c.Holds(e[0].id) && c.state.auth.checkMayStore(e[0]) == nil {
			c.addOrQuarantine(c.withoutObsolete(e))
		}
	}
	return c
}

func servingFunction(d *perigee.Desired, host string) string {
	if fn := d.Lookup(host, "/"); fn != nil {
		return fn.Name
	}
	return ""
}

func TestDomainRecordsGiveTheSameResultInAnyOrder(t *testing.T) {
	w := newWorld(t)
	var records [][]byte
	for _, name := range []string{"shops", "blogs", "wikis"} {
		revision, pointer := w.deploy("operator", manifest(name))
		records = append(records, revision, pointer)
	}

	// The oldest claim was withdrawn and made again, and so has lost its verification.
	withdrawn := w.userClaim("operator", "wikis", false)
	records = append(records, withdrawn, w.verified(withdrawn, 1, 1), w.userClaim("operator", "wikis", true), w.userClaim("operator", "wikis", false))
	shops, blogs := w.userClaim("operator", "shops", false), w.userClaim("operator", "blogs", false)
	records = append(records, shops, blogs, w.verified(shops, 3, 0), w.verified(blogs, 2, 9))

	// Issuers that have missed the certificate write later records.
	records = append(records, w.verified(blogs, 2, 0), w.domainState(blogs, perigee.DomainProgress{State: perigee.DomainWaiting}, perigee.RoleIssuer))

	want := w.merged(records...).records.merkle.root
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		random.Shuffle(len(records), func(i, j int) { records[i], records[j] = records[j], records[i] })
		c := w.merged(records...)
		d := c.Desired()
		if owner := d.ServedDomain(customerHost); owner == nil || owner.Function != "blogs" || owner.Issued != 9 {
			t.Fatalf("the owner is %+v", owner)
		}
		if again := d.Domains.Find("wikis", customerHost); !d.Domains.Find("shops", customerHost).Lost || !again.Lost || again.Verified != 0 {
			t.Fatalf("the losers are not told: %+v", again)
		}
		if c.records.merkle.root != want {
			t.Fatal("the nodes keep different records")
		}
	}
}

func TestDomainIsServedOnlyOnceAnIssuerHasVerifiedIt(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.redeploy(n, manifest("shops"))...)
	claim := w.userClaim("operator", "shops", false)
	n.submit(t, claim)

	_, err := n.Submit(t.Context(), w.domainState(claim, perigee.DomainProgress{Verified: 1}))
	if RuleOf(err) != RuleRight || n.View().Desired.HasHost(customerHost) {
		t.Fatalf("a node without the issuer role has verified a domain: %v", err)
	}
	n.submit(t, w.verified(claim, 1, 0))
	if servingFunction(n.View().Desired, customerHost) != "shops" {
		t.Error("the verified domain is not served")
	}
}

func TestUserClaimsAreBoundByTheKeysScope(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.redeploy(n, manifest("shops"))...)
	n.submit(t, slices.Concat(
		w.person("other hosts", record.TokenDeploy, record.Scope{Hosts: []string{"*.own.example"}}),
		w.person("other functions", record.TokenDeploy, record.Scope{Functions: []string{"blogs"}}),
		w.person("placer", record.TokenDeploy, record.Scope{PlacementOnly: true}),
		w.person("team", record.TokenDeploy, record.Scope{Functions: []string{"shops"}}))...)

	for _, who := range []string{"other hosts", "other functions", "placer"} {
		if _, err := n.Submit(t.Context(), w.userClaim(who, "shops", false)); RuleOf(err) != RuleScope {
			t.Errorf("%s: %v", who, err)
		}
	}
	n.submit(t, w.userClaim("team", "shops", false))
	if d := n.View().Desired.Domains.Find("shops", customerHost); d == nil || d.ByOperator {
		t.Errorf("the claim of a deploy key: %+v", d)
	}
}

func TestFunctionsDomainsSurviveDeploysButNotItsRemoval(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	allowed := manifest("shops")
	allowed.MaxDomains = 5
	n.submit(t, w.redeploy(n, manifest("shops"))...)
	n.submit(t, w.redeploy(n, allowed)...)
	deployment := n.Heads("shops")[0]
	claim := w.nodeClaim(customerHost, deployment)
	n.submit(t, claim, w.nodeClaim("waiting.example", deployment))
	n.submit(t, w.verified(claim, 1, 0))

	n.submit(t, w.redeploy(n, manifest("shops"))...)
	if got := n.View().Desired.Domains.Counts()["shops"].Total; got != 2 {
		t.Errorf("%d domains are left without the manifest key, want 2", got)
	}

	// A node cannot go on using the deployment that allowed claims.
	late := w.signAt(record.HLCAt(time.Now().Add(2*staleDeploymentGrace)), "fra-2", nil, &record.Domain{
		Function: "shops", Host: "late.example", Deployment: deployment, Chain: w.chain(perigee.NodeClaims{ID: "fra-2", Region: "fra"}),
	})
	if w.merged(append(n.Records(), late)...).Desired().Domains.Find("shops", "late.example") != nil {
		t.Error("a claim under a replaced deployment has taken effect")
	}

	for range record.MaxPast + 2*maxRevisionHistory {
		n.submit(t, w.redeploy(n, manifest("shops"))...)
	}
	if n.core.Holds(deployment) || servingFunction(n.View().Desired, customerHost) != "shops" {
		t.Fatal("the domain must still be served after the record of its deployment is collected")
	}

	n.submit(t, w.sign("operator", n.Heads("shops"), &record.Pointer{Function: "shops", Past: n.Past("shops")}))
	n.submit(t, w.redeploy(n, allowed)...)
	if d := w.merged(append(n.Records(), claim)...).Desired(); d.Domains != nil || len(n.core.records.domains) > 0 {
		t.Errorf("a new function of the same name has the domains %v", d.Domains.Counts())
	}
}

func TestRemovedDomainsAreBoundedAndCollected(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	m := manifest("shops")
	m.MaxDomains = 1
	n.submit(t, w.redeploy(n, m)...)
	n.submit(t, w.userClaim("operator", "shops", false), w.userClaim("operator", "shops", true))

	n.core.records.domainRecordCounts["shops"] += recordsPerDomain + spareDomainRecords
	if _, err := n.Submit(t.Context(), w.nodeClaim("more.example", n.Heads("shops")[0])); RuleOf(err) != RuleStorage {
		t.Errorf("a function with too many records: %v", err)
	}

	desiredAt(n, time.Now().Add(domainRemovalRetention-domainClockStep))
	if got := len(n.core.records.domains[customerHost]); got != 1 {
		t.Errorf("%d records are kept, want the removal", got)
	}
	desiredAt(n, time.Now().Add(domainRemovalRetention+2*domainClockStep))
	if len(n.core.records.domains) > 0 {
		t.Error("the removal is kept forever")
	}
}

func TestFunctionsDomainsLeaveSpaceForDeploys(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	m := manifest("shops")
	m.MaxDomains = 1000
	n.submit(t, w.redeploy(n, m)...)
	n.core.maxStateBytes = 32 << 10

	var err error
	for i := 0; err == nil; i++ {
		_, err = n.Submit(t.Context(), w.nodeClaim(fmt.Sprint("n", i, ".example"), n.Heads("shops")[0]))
	}
	if RuleOf(err) != RuleStorage {
		t.Fatal(err)
	}
	n.submit(t, w.redeploy(n, manifest("blogs"))...)
	n.submit(t, w.redeploy(n, manifest("wikis"))...)
}

func TestRestoredDomainIsServedAndNeedsANewCertificate(t *testing.T) {
	w := newWorld(t)
	m := manifest("shops")
	m.MaxDomains = 1
	revision, pointer := w.deploy("operator", m)
	claim := w.nodeClaim(customerHost, record.ID(pointer))
	active := perigee.DomainProgress{State: perigee.DomainActive, Verified: 1, Issued: 9, Expires: 99}
	records := [][]byte{revision, pointer, claim, w.domainState(claim, active, perigee.RoleIssuer)}

	w.restore()
	d := w.merged(records...).Desired().ServedDomain(customerHost)
	if d == nil || d.State != perigee.DomainOrdering || d.Issued != 0 || d.Expires != active.Expires {
		t.Fatalf("after the restore: %+v", d)
	}
	if d = w.merged(append(records, w.verified(claim, 1, 0))...).Desired().ServedDomain(customerHost); d.State != perigee.DomainActive {
		t.Errorf("the state from before the restore outranks a new one: %+v", d)
	}
}
