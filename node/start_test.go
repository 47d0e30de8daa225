package node

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/join"
)

// TestMeasuresNodeStartupTimeWithManyFunctions measures the time from a node's start until it is ready. It alternates
// between 500 small functions, 2,000 functions, and 500 functions after ten years of deploys and logins.
func TestMeasuresNodeStartupTimeWithManyFunctions(t *testing.T) {
	need.Benchmark(t)
	nodes := []*single{nodeWith(t, 500), nodeWith(t, 2000), aged(t)}
	took := make([][]float64, len(nodes))
	for range 5 {
		for i, s := range nodes {
			took[i] = append(took[i], s.restart().Seconds())
		}
	}
	median := func(i int) float64 { return slices.Sorted(slices.Values(took[i]))[len(took[i])/2] }
	fmt.Printf("FIGURE start_500_s %.2f\nFIGURE start_2000_s %.2f\nFIGURE start_decade_s %.2f\n", median(0), median(1), median(2))
	fmt.Printf("FIGURE start_2000_vs_500 %.2f\nFIGURE start_decade_vs_fresh %.2f\n", median(1)/median(0), median(2)/median(0))
}

// nodeWith returns a node that has previously run the given number of functions.
func nodeWith(t *testing.T, functions int) *single {
	s := newSingle(t)
	archives := s.modules()
	var records [][]byte
	for i := range functions {
		_, revision, pointer := s.sign(archives.of(i, fmt.Sprint("f", i)))
		records = append(records, revision, pointer)
	}
	s.submit(records)
	s.restart()
	return s
}

// aged returns a node of a ten-year-old cluster with 500 functions. Every ten days it had 500 deploys and 140 logins.
// Fifty of those deploys were new functions that replaced the oldest ones.
func aged(t *testing.T) *single {
	const (
		functions = 500
		terms     = 365
		days      = 10
		logins    = 140
		fresh     = 50
	)
	directory := time.Now().AddDate(0, 0, -days*terms-1)
	dir := join.Dir(filepath.Join(t.TempDir(), "data"))
	founded, err := join.Create(join.FoundConfig{Dir: dir, Region: "fra", Domain: "localhost"}, directory)
	if err != nil {
		t.Fatal(err)
	}
	s := &single{t: t, dir: dir, operator: founded.Operator}
	s.open()
	archives := s.modules()

	var people []ed25519.PrivateKey
	var records [][]byte
	for term := range terms {
		at := directory.AddDate(0, 0, days*term).Add(time.Hour)
		chain, err := s.membership.Signer.IssueNode(founded.Cluster, s.Claims(), s.membership.Key(), at)
		if err != nil {
			t.Fatal(err)
		}
		for range logins {
			token, person := newKey(t), newKey(t)
			records = append(records, s.signAt(s.operator, at, nil, &record.Token{
				Kind: record.TokenDeploy, Public: token.Public().(ed25519.PublicKey), Signer: s.ID(), Expires: at.Add(time.Hour).Unix(),
			}), s.signAt(s.membership.Identity.Key(), at.Add(time.Minute), nil, &record.Redeem{
				Token: record.KeyIDOf(token.Public().(ed25519.PublicKey)), Public: person.Public().(ed25519.PublicKey), Chain: chain,
				Proof: ed25519.Sign(token, record.RedeemMessage(founded.Cluster, person.Public().(ed25519.PublicKey), "")),
			}))
			people = append(people, person)
		}
	}
	s.submit(records)

	for term := range terms {
		at := directory.AddDate(0, 0, days*term).Add(2 * time.Hour)
		records = records[:0]
		first := term * fresh // live functions that the first start finds
		if term > 0 {
			for i := first - fresh; i < first; i++ {
				name := fmt.Sprint("f", i)
				records = append(records, s.signAt(s.operator, at, s.gossip.Heads(name), &record.Pointer{Function: name, Past: s.gossip.Past(name)}))
			}
		}
		for i := first; i < first+functions; i++ {
			p, by := archives.of(i+term, fmt.Sprint("f", i)), people[term*logins+i%logins]
			revision := s.signAt(by, at, nil, &record.Revision{Manifest: *p.Manifest, Bundle: p.Archive.Digest, Size: perigee.Bytes(p.Archive.Size)})
			records = append(records, revision, s.signAt(by, at.Add(time.Second), s.gossip.Heads(p.Manifest.Name),
				&record.Pointer{Function: p.Manifest.Name, Revision: record.ID(revision), Past: s.gossip.Past(p.Manifest.Name)}))
		}
		s.submit(records)
	}
	s.restart()
	return s
}

// submit writes records in batches.
func (s *single) submit(records [][]byte) {
	s.t.Helper()
	for some := range slices.Chunk(records, 20_000) {
		if _, err := s.gossip.Submit(s.t.Context(), some...); err != nil {
			s.t.Fatal(err)
		}
	}
}

// signAt signs a record with the given timestamp.
func (s *single) signAt(key ed25519.PrivateKey, at time.Time, parents []perigee.Digest, p record.Payload) []byte {
	s.t.Helper()
	_, raw, err := record.Sign(key, s.membership.Genesis.Cluster, 1, record.HLCAt(at), parents, p)
	if err != nil {
		s.t.Fatal(err)
	}
	return raw
}

func newKey(t *testing.T) ed25519.PrivateKey {
	t.Helper()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// archives are small functions whose bundles are in the store.
type archives []member.PackedFunction

func (s *single) modules() (all archives) {
	s.t.Helper()
	for i := range 50 {
		p := s.pack("f", guest(fmt.Sprint(i)), perigee.Policy{})
		if err := s.bundleStore.Put(s.t.Context(), p.Archive.Digest, p.Archive.Size, p.Archive.Open()); err != nil {
			s.t.Fatal(err)
		}
		all = append(all, p)
	}
	return all
}

// of returns one of them under another name.
func (a archives) of(i int, name string) member.PackedFunction {
	p := a[i%len(a)]
	m := *p.Manifest
	m.Name = name
	p.Manifest = &m
	return p
}

// restart starts and stops the node, and returns how long it took to become ready. It releases the node's memory, so
// that garbage collection does not slow down the other measurements.
func (s *single) restart() time.Duration {
	s.t.Helper()
	s.Close()
	goruntime.GC()
	start := time.Now()
	n, err := New(singleConfig(s.t, s.dir))
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	for deadline := start.Add(20 * time.Minute); n.checkReady() != nil; time.Sleep(20 * time.Millisecond) { // each check takes time too
		if time.Now().After(deadline) {
			s.t.Fatal("the node is not ready: ", n.checkReady())
		}
	}
	took := time.Since(start)
	cancel()
	if err := <-ended; err != nil {
		s.t.Fatal(err)
	}
	return took
}
