package join

import (
	"bytes"
	"os"
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// Each small file in turn gets flipped bits and is truncated. The directory must still open as the same node, report
// the damage once and restore the file. Corrupt copies must be harmless.
func TestCorruptIdentityFilesAreRestoredFromLocalCopies(t *testing.T) {
	need.LongOrRace(t)
	s := first(t)
	s.Close()
	b, err := record.Marshal(SeedFile{Advertise: "192.0.2.1:7443"})
	if err != nil {
		t.Fatal(err)
	}
	if err := osfile.WriteSync(s.dir.Path(seedsFile), digest.AppendChecksumLine(b)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := s.dir.Load(); err != nil { // loading creates the copies
		t.Fatal(err)
	}
	whole := map[string][]byte{}
	for _, name := range []string{genesisFile, nodeKeyFile, certChainFile, gossipKeyFile, signerCAFile, webCAFile, seedsFile} {
		if whole[name], err = os.ReadFile(s.dir.Path(name)); err != nil {
			t.Fatal(err)
		}
	}
	for name, good := range whole {
		for at := 0; at < len(good); at += 9 {
			bad := bytes.Clone(good)
			bad[at] ^= 1 << (at / 9 % 8)
			if at == 0 {
				bad = good[:len(good)/2]
			}
			if err := os.WriteFile(s.dir.Path(name), bad, 0o600); err != nil {
				t.Fatal(err)
			}
			m, seeds, err := s.dir.Load()
			if err != nil {
				t.Fatalf("%s, byte %d: %v", name, at, err)
			}
			if !m.Key().Equal(s.m.Key()) || m.Identity.Claims().ID != s.ID() || !bytes.Equal(m.GossipKey, s.m.GossipKey) || m.Signer == nil || m.GenesisDigest != s.m.GenesisDigest || seeds.Advertise != "192.0.2.1:7443" {
				t.Errorf("%s, byte %d: another node", name, at)
			}
			if now, _ := os.ReadFile(s.dir.Path(name)); !bytes.Equal(now, good) && len(m.Rotten) > 0 {
				t.Errorf("%s, byte %d: not restored", name, at)
			}
			if err := os.WriteFile(s.dir.Path(name), good, 0o600); err != nil { // a flipped bit in the text around a key has no effect
				t.Fatal(err)
			}
			if m, _, err = s.dir.Load(); err != nil || len(m.Rotten) != 0 {
				t.Fatalf("%s, byte %d: once more: %v, %v", name, at, m.Rotten, err)
			}
		}
		if err := os.WriteFile(s.dir.Path(backupCopiesDir)+"/"+name, []byte("junk"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if m, _, err := s.dir.Load(); err != nil || len(m.Rotten) != 0 {
		t.Errorf("all copies rotten: %v, %v", m.Rotten, err)
	}

	// Seeds are only hints, so a corrupt file without a copy is moved aside.
	alone(t, s.dir)
	if err := os.WriteFile(s.dir.Path(seedsFile), []byte("junk"), 0o600); err != nil {
		t.Fatal(err)
	}
	m, seeds, err := s.dir.Load()
	if err != nil || seeds.Joined() || m.Rotten[seedsFile] == "" {
		t.Errorf("bad seeds: %+v, %v, %v", seeds, m.Rotten, err)
	}
}

func TestMemberWithoutGenesisFileKeepsItsIdentity(t *testing.T) {
	s := first(t)
	s.Close()
	if _, _, err := s.dir.Load(); err != nil { // loading creates the copies
		t.Fatal(err)
	}
	if err := os.Remove(s.dir.Path(genesisFile)); err != nil {
		t.Fatal(err)
	}
	if !s.dir.Member() {
		t.Error("a new cluster could overwrite the node's keys")
	}
	m, _, err := s.dir.Load()
	if err != nil || m.GenesisDigest != s.m.GenesisDigest || m.Rotten[genesisFile] == "" {
		t.Fatalf("the file was not restored and reported: %+v, %v", m, err)
	}
}
