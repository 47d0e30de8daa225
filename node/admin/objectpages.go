package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// This file defines the responses of the admin routes below /v1/objects, which docs/reference/admin-api.md lists.

// MaxObjectPage is the largest number of objects or keys in one response.
const MaxObjectPage = 1000

// ObjectClass summarizes the Durable Objects of one namespace.
type ObjectClass struct {
	Class     string    `json:"class"` // "" if the live revision has no class for the namespace
	Namespace string    `json:"namespace"`
	Objects   int64     `json:"objects"` // those that have stored data or an alarm
	Bytes     int64     `json:"bytes"`
	Alarms    int64     `json:"alarms"`
	Awake     int       `json:"awake"`
	Sockets   int       `json:"sockets"`
	Removed   time.Time `json:"removed,omitzero"` // when its class was deleted

	Omitted []ObjectOmission `json:"omitted,omitempty"` // the cells that the numbers lack
}

// ObjectOmission names a cell whose objects are missing from a response.
type ObjectOmission struct {
	Cell         uint16 `json:"cell"`
	Jurisdiction string `json:"jurisdiction,omitempty"`
	Unreachable  bool   `json:"unreachable"` // if false, the responding node is outside the jurisdiction
	Reason       string `json:"reason"`
}

// ObjectSite says where the objects of a cell run.
type ObjectSite struct {
	Cell         uint16         `json:"cell"`
	Node         perigee.NodeID `json:"node"` // the cell's leader
	Region       perigee.Region `json:"region"`
	Jurisdiction string         `json:"jurisdiction,omitempty"`
}

// ObjectCell describes one of the Raft groups that store a function's objects.
type ObjectCell struct {
	ObjectSite
	Anchor    perigee.NodeID `json:"anchor"`    // the node that leads the cell whenever it can
	Directory bool           `json:"directory"` // the cell records where the named objects of its jurisdiction are
}

// ObjectLocation says where an object lives, and why.
type ObjectLocation struct {
	ObjectSite
	Reason string    `json:"reason,omitempty"`
	Fixed  bool      `json:"fixed"` // the object does not follow its users
	Placed time.Time `json:"placed,omitzero"`
}

// MovedObject is the result of a move.
type MovedObject struct {
	ID string `json:"id"`
	ObjectLocation
}

// Object describes an object that has stored data, an alarm, an instance or sockets.
type Object struct {
	ID           string    `json:"id"`
	Name         string    `json:"name,omitempty"`
	Bytes        int64     `json:"bytes"`
	Created      time.Time `json:"created,omitzero"`
	Modified     time.Time `json:"modified,omitzero"`
	Alarm        time.Time `json:"alarm,omitzero"`
	AlarmRetries int       `json:"alarm_retries,omitempty"`
	ObjectActivity
	ObjectLocation
}

// ObjectActivity is the part of an object that exists only in its node's memory.
type ObjectActivity struct {
	Awake       bool  `json:"awake"`
	Sockets     int   `json:"sockets"`
	Calls       int   `json:"calls"` // in progress
	MemoryBytes int64 `json:"memory_bytes"`
}

// ObjectPage is a part of a class's objects, ordered by ID.
type ObjectPage struct {
	Objects []Object `json:"objects"`
	Next    string   `json:"next,omitempty"` // the parameter after for the next page; "" on the last one

	Omitted []ObjectOmission `json:"omitted,omitempty"`
}

// ObjectDetails describes one object.
type ObjectDetails struct {
	Object
	Keys   int64    `json:"keys"`
	Tables []string `json:"tables"`
}

// ObjectKeyPage is a part of an object's key-value storage, ordered by key.
type ObjectKeyPage struct {
	Keys []ObjectKey `json:"keys"`
	Next string      `json:"next,omitempty"`
}

// ObjectKey is an entry of an object's key-value storage.
type ObjectKey struct {
	Key   string `json:"key"`
	Bytes int    `json:"bytes"`
	Value string `json:"value"` // as text, which is cut off if it is long
}

// Merge adds the active objects to a page of stored ones that begins after an ID. An active object may have stored
// nothing, so the page can grow, and is then cut at limit.
func (p *ObjectPage) Merge(active []Object, after string, limit int) {
	compare := func(a, b Object) int { return strings.Compare(a.ID, b.ID) }
	stored := len(p.Objects)
	for _, o := range active {
		if i, found := slices.BinarySearchFunc(p.Objects[:stored], o, compare); found {
			p.Objects[i].ObjectActivity = o.ObjectActivity
		} else if o.ID > after && (p.Next == "" || o.ID <= p.Next) {
			p.Objects = append(p.Objects, o)
		}
	}
	slices.SortFunc(p.Objects, compare)
	if len(p.Objects) > limit {
		p.Objects, p.Next = p.Objects[:limit], p.Objects[limit-1].ID
	}
}

// JoinObjectPages combines the pages of several cells, which begin after the same ID. It ends where the first unfinished one does. An
// object that two cells have listed, because it was moving, appears with its later location.
func JoinObjectPages(pages []ObjectPage, limit int) ObjectPage {
	all := ObjectPage{Objects: []Object{}}
	for _, p := range pages {
		all.Objects = append(all.Objects, p.Objects...)
		if p.Next != "" && (all.Next == "" || p.Next < all.Next) {
			all.Next = p.Next
		}
	}
	all.Objects = slices.DeleteFunc(all.Objects, func(o Object) bool { return all.Next != "" && o.ID > all.Next })
	slices.SortFunc(all.Objects, func(a, b Object) int { return cmp.Or(strings.Compare(a.ID, b.ID), b.Placed.Compare(a.Placed)) })
	all.Objects = slices.CompactFunc(all.Objects, func(a, b Object) bool { return a.ID == b.ID })
	if len(all.Objects) > limit {
		all.Objects, all.Next = all.Objects[:limit], all.Objects[limit-1].ID
	}
	return all
}
