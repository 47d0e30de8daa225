package worker

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestOnlyGatewaysInTheResidencyGetDigestsAndOnlyOfPasswords(t *testing.T) {
	m := perigee.Manifest{PasswordSecret: "PASSWORD", Placement: perigee.Policy{Residency: []string{"eu"}, Pin: []string{"fra"}}}
	d := &perigee.Desired{
		Regions:   perigee.BuiltinRegions(),
		Functions: map[string]*perigee.Function{"shop": {Live: &perigee.Revision{Manifest: m}}},
		Secrets:   map[string]map[string]*perigee.Secret{"shop": {"PASSWORD": {Version: 2}, "DB": {Version: 2}}},
		Revoked:   map[perigee.NodeID]bool{"ams-2": true},
	}
	for _, c := range []struct {
		node, secret string
		version      uint64
		want         bool
	}{
		{"ams-1", "PASSWORD", 2, true},
		{"ams-1", "PASSWORD", 1, false},
		{"ams-1", "DB", 2, false},
		{"ams-2", "PASSWORD", 2, false},
		{"wdc-1", "PASSWORD", 2, false},
	} {
		node := perigee.NodeClaims{ID: perigee.NodeID(c.node), Region: perigee.Region(c.node[:3])}
		if got := passwordForGateway(d, secretVersionID{"shop", c.secret, c.version}, node) != nil; got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
