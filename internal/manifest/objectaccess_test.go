package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
)

type classes = map[string]perigee.ObjectClass

func viewWith(m perigee.Manifest, placement *perigee.Policy) *perigee.View {
	fn := &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}, Placement: placement}
	return &perigee.View{Desired: &perigee.Desired{Functions: map[string]*perigee.Function{m.Name: fn}, Regions: perigee.BuiltinRegions()}}
}

func TestCallsNeedConsentAndAValidID(t *testing.T) {
	v := viewWith(perigee.Manifest{Name: "chat", Objects: classes{"Hall": {Namespace: "Room", AllowedFunctions: []string{"web-*"}}, "Old": {Deleted: true}}}, nil)
	borrowed := classes{"chat.Hall": {Function: "chat"}, "Old": {Function: "chat"}, "Gone": {Function: "other"}}
	id := objectid.New("Room", objectid.Anywhere).String()
	for _, tt := range [][4]string{
		{"web-1", "chat.Hall", id, "chat Hall Room <nil>"},
		{"shop", "chat.Hall", id, `add "shop" to objects.Hall.allowed_functions`},
		{"web-1", "Hall", id, "web-1 has no Durable Object class"},
		{"web-1", "Old", id, "chat owns no Durable Object class Old"},
		{"web-1", "Gone", id, "is not deployed"},
		{"web-1", "chat.Hall", objectid.New("Hall", objectid.Anywhere).String(), "not valid for this namespace"},
	} {
		target, err := ResolveObject(v, &perigee.Manifest{Name: tt[0], Objects: borrowed}, tt[1], tt[2])
		if got := fmt.Sprintf("%s %s %s %v", target.Function, target.Class, target.Namespace, err); !strings.Contains(got, tt[3]) {
			t.Errorf("%s calls %s: %s, want %s", tt[0], tt[1], got, tt[3])
		}
	}
}

func targetIn(j objectid.Jurisdiction) ObjectTarget {
	return ObjectTarget{Function: "chat", ID: objectid.New("Room", j)}
}

func TestOwnerThatPlacesObjectsNeedsNoResidency(t *testing.T) {
	owner := perigee.Manifest{Name: "chat", Objects: classes{"Room": {}}, ObjectPlacement: perigee.ObjectsNearUsers}
	if err := CheckNewJurisdiction(viewWith(owner, nil), &perigee.Manifest{Name: "web"}, targetIn(objectid.EU)); err != nil {
		t.Error(err)
	}
}

func TestJurisdictionNeedsTheCurrentResidency(t *testing.T) {
	m := perigee.Manifest{Name: "chat", Objects: classes{"Room": {}}, ObjectPlacement: perigee.ObjectsAtPrimary, Placement: perigee.Policy{Residency: []string{"eu27"}}}
	for residency, want := range map[string]bool{"eu27": true, "fra ams": true, "": false, "eu": false, "fra lhr": false, "node:fra": false} {
		v := viewWith(m, &perigee.Policy{Residency: strings.Fields(residency)})
		if err := CheckNewJurisdiction(v, &m, targetIn(objectid.EU)); (err == nil) != want {
			t.Errorf("residency %q: %v", residency, err)
		}
		if err := CheckNewJurisdiction(v, &m, targetIn(objectid.FedRAMP)); err == nil {
			t.Errorf("residency %q satisfies FedRAMP", residency)
		}
	}
}

func TestObjectsNeitherVanishNorReturnSilently(t *testing.T) {
	live := perigee.Manifest{Name: "chat", Objects: classes{"Hall": {Namespace: "Room"}, "Old": {Deleted: true}}}
	for _, tt := range []struct {
		next classes
		want string
	}{
		{live.Objects, "<nil> <nil>"},
		{classes{"Lobby": {Namespace: "Room"}}, "<nil> <nil>"},
		{classes{"Room": {Deleted: true}}, "<nil> <nil>"},
		{nil, "would become unreachable"},
		{classes{"Hall": {}}, `namespace = "Room"`},
		{classes{"Hall": {Deleted: true}}, "would become unreachable"},
		{classes{"Room": {Function: "other"}}, "would become unreachable"},
		{classes{"Room": {}, "Old": {}}, "which the live revision has deleted"},
	} {
		next := &perigee.Manifest{Name: "chat", Objects: tt.next}
		if got := fmt.Sprintf("%v %v", CheckKeepsObjects(&live, next), CheckNewClasses(viewWith(live, nil), next)); !strings.Contains(got, tt.want) {
			t.Errorf("%v: %s, want %s", tt.next, got, tt.want)
		}
	}
}

func TestRevisionMayLackWorkflowButNoOtherClass(t *testing.T) {
	live := &perigee.Manifest{Objects: map[string]perigee.ObjectClass{"Room": {}, perigee.WorkflowClass("order"): {}}}
	for kept, wantErr := range map[string]bool{"Room": false, perigee.WorkflowClass("order"): true} {
		err := CheckKeepsObjects(live, &perigee.Manifest{Objects: map[string]perigee.ObjectClass{kept: {}}})
		if (err != nil) != wantErr {
			t.Errorf("keeping only %s: %v", kept, err)
		}
	}
}
