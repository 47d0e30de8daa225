package record

import (
	"maps"
	"reflect"
	"testing"

	"github.com/perigee-edge/perigee"
)

// TestFastAndValidatingDecodersReturnSameRecord also truncates and modifies the records, which must never cause a panic.
func TestFastAndValidatingDecodersReturnSameRecord(t *testing.T) {
	all := samples()
	maps.Copy(all, map[string]Payload{
		"login token": &Token{Kind: TokenDeploy, Public: public(2), Signer: "fra-1", Expires: 1_790_003_600},
		"full scope": &Token{Kind: TokenDeploy, Public: public(2), Signer: "fra-1", Expires: 1, Scope: Scope{
			Functions: []string{"hello*"}, Hosts: []string{"*.example.com", "b"}, Placements: []string{"eu"},
		}},
		"placer":  &Token{Kind: TokenDeploy, Public: public(2), Signer: "fra-1", Expires: 1, Scope: Scope{PlacementOnly: true}},
		"login":   &Redeem{Token: KeyIDOf(public(2)), Public: public(3), Proof: make([]byte, 64), Chain: [][]byte{{0x30, 3}, make([]byte, 300)}},
		"removal": &Pointer{Function: "f", Past: []perigee.Digest{{1}, {2}}},
		"at once": &Pointer{Function: "f", Revision: perigee.Digest{3}, Rollout: "all"},
		"hollow":  &Redeem{Chain: [][]byte{}, Public: []byte{}},
	})
	for name, payload := range all {
		_, b, err := Sign(testKey(1), testCluster, 1, testHLC, parentsOf(name), payload)
		if err != nil {
			t.Fatal(err)
		}
		want, err := Decode(b)
		if err != nil {
			t.Fatal(err)
		}
		got, err := DecodeTrusted(b)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: decoded again\n%+v, %v\nwant\n%+v", name, got, err, want)
			continue
		}
		wantBody, err := want.Open()
		if err != nil {
			t.Fatal(err)
		}
		if body, err := got.OpenTrusted(); err != nil || !reflect.DeepEqual(body, wantBody) {
			t.Errorf("%s: opened again\n%+v, %v\nwant\n%+v", name, body, err, wantBody)
		}
		for i := range b {
			changed := append([]byte{}, b...)
			changed[i] ^= 0x1f
			for _, bad := range [][]byte{b[:i], changed} {
				if r, err := DecodeTrusted(bad); err == nil {
					_, _ = r.OpenTrusted()
				}
			}
		}
	}
}
