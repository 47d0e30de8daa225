package group

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
)

func TestChangesThatCellsCannotFollowAreRefused(t *testing.T) {
	for _, tt := range []struct {
		cell                         perigee.Cell
		residency, replication, want string
	}{
		{perigee.Cell{Number: 1}, "syd", "", "<nil>"},
		{perigee.Cell{Number: 1}, "", perigee.ReplicationAsync, "two owners"},
		{perigee.Cell{Number: 1001, Directory: true}, "", "", "<nil>"},
		{perigee.Cell{Number: 1001, Directory: true}, "ams", "", "<nil>"},
		{perigee.Cell{Number: 1001, Directory: true}, "syd", "", "allows no node in eu27"},
		{perigee.Cell{Number: 1001, Pending: true}, "syd", "", "<nil>"},
		{perigee.Cell{Number: 1001}, "ams", "", "<nil>"},
		{perigee.Cell{Number: 1001}, "eu", "", "keep placement.residency within eu27"},
	} {
		m := perigee.Manifest{Name: function}
		shared := viewtest.New(m)
		shared.AddNodes(feature.Level, "fra-1", "ams-1", "syd-1")
		shared.Claim(function, &perigee.Primary{Node: "fra-1", Number: claimNumber(nil, newGroupID(1), 1)})
		tt.cell.Anchor = "fra-1"
		shared.AddCell(function, tt.cell)
		m.Placement.Residency, m.Replication = strings.Fields(tt.residency), tt.replication
		err := CheckKeepsCells(shared.View(), &perigee.Function{Name: function, Live: &perigee.Revision{Manifest: m}})
		if !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

func FuzzParseKey(f *testing.F) {
	for _, text := range []string{"chat", "chat@3", "chat@2999", "chat@0", "chat@03", "chat@+3", "chat@3000", "chat@", "@1", "../a@1", "a@1@2"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		key, err := ParseKey(text)
		if KeyNamed(text).String() != text || (err == nil && (key.String() != text || strings.ContainsAny(key.Function, "/.@"))) {
			t.Errorf("%q is parsed as %#v", text, key)
		}
	})
}
