package nats

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// This file converts entries and limits between the types of package store and those of this package. The latter
// are part of the public API, and define the format of dumps, of queue messages between nodes, and of buckets in NATS.

// MessageBucket is the name of the bucket that holds a function's queue messages.
const MessageBucket = "_queue"

// DecodeEntry converts an entry to the form of package store.
func DecodeEntry(e *Entry) *store.Entry {
	return &store.Entry{
		Key:      e.Key,
		Version:  store.Version{Number: e.Version.Number, Seq: e.Version.Seq},
		Time:     e.Time,
		Type:     e.Type,
		Removed:  e.Removed,
		Quiet:    e.Quiet,
		Value:    e.Value,
		Size:     len(e.Value),
		Position: e.Seq,
	}
}

// DecodeEntries applies DecodeEntry to a list.
func DecodeEntries(list []*Entry) (out []*store.Entry) {
	for _, e := range list {
		out = append(out, DecodeEntry(e))
	}
	return out
}

// EncodeEntry converts an entry to the form of this package.
func EncodeEntry(e *store.Entry) *Entry {
	return &Entry{
		Key:     e.Key,
		Version: Version{Number: e.Version.Number, Seq: e.Version.Seq},
		Time:    e.Time,
		Type:    e.Type,
		Removed: e.Removed,
		Quiet:   e.Quiet,
		Value:   e.Value,
		Seq:     e.Position,
	}
}

// DecodeLimits converts a bucket's limits to the form of package store.
func DecodeLimits(bucket string, l perigee.BucketLimits) store.Limits {
	return store.Limits{
		Age:          l.Age,
		Size:         l.Size,
		History:      l.History,
		TombstoneAge: l.Forget,
		Counted:      bucket == MessageBucket,
	}
}

// EncodeLimits converts a bucket's limits to the form of this package.
func EncodeLimits(l store.Limits) perigee.BucketLimits {
	return perigee.BucketLimits{Age: l.Age, Size: l.Size, History: l.History, Forget: l.TombstoneAge}
}
