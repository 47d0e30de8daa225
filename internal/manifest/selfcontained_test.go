package manifest

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestManifestDecidesWhetherAFunctionIsSelfContained(t *testing.T) {
	type manifest = perigee.Manifest
	own := map[string]perigee.Database{"main": {}}
	api := []string{"https://api.example.com"}
	for name, c := range map[string]struct {
		m   manifest
		why string
	}{
		"static":           {m: manifest{Files: "public", Next: "files"}},
		"own database":     {m: manifest{SQL: own}},
		"own queue":        {m: manifest{On: []perigee.Trigger{{Queue: "mail"}}}},
		"calls itself":     {m: manifest{Outbound: []string{"fn:shop"}}},
		"deleted class":    {m: manifest{Objects: map[string]perigee.ObjectClass{"Room": {Deleted: true}}}},
		"local reads":      {m: manifest{SQL: own, Reads: "local", Outbound: api, Objects: map[string]perigee.ObjectClass{"Room": {}}}},
		"one local store":  {m: manifest{SQL: map[string]perigee.Database{"main": {Reads: "local"}}, Outbound: api}},
		"local reads, TCP": {manifest{SQL: own, Reads: "local", Outbound: []string{"TCP://db:5432"}}, "tcp://"},
		"API":              {manifest{Outbound: api}, "outbound"},
		"any host":         {manifest{Outbound: []string{"*"}}, "outbound"},
		"another function": {manifest{Outbound: []string{"fn:shop", "fn:prices"}}, "outbound"},
		"upstream":         {manifest{Next: "https://origin.example.com"}, "next"},
		"objects":          {manifest{Objects: map[string]perigee.ObjectClass{"Room": {}}}, "Durable Objects"},
		"shared store":     {manifest{SQL: map[string]perigee.Database{"main": {Function: "owner"}}}, "another function"},
		"NATS":             {manifest{State: map[string]perigee.Bucket{"kv": {Store: perigee.StoreNATS}}}, "NATS"},
		"S3":               {manifest{Blobs: map[string]perigee.BlobStore{"photos": {Store: "s3"}}}, "S3"},
	} {
		c.m.Name = "shop"
		if why := WhyNotSelfContained(&c.m); !strings.Contains(why, c.why) || IsSelfContained(&c.m) != (c.why == "") {
			t.Errorf("%s: the reason is %q, want %q", name, why, c.why)
		}
	}
}
