package nats

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// This file converts limits between store.Limits and perigee.BucketLimits. The latter is part of the public API, and
// defines their format in dumps and in the metadata of buckets in NATS.

// MessageBucket is the name of the bucket that holds a function's queue messages.
const MessageBucket = "_queue"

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

// EncodeLimits converts a bucket's limits to their public form.
func EncodeLimits(l store.Limits) perigee.BucketLimits {
	return perigee.BucketLimits{Age: l.Age, Size: l.Size, History: l.History, Forget: l.TombstoneAge}
}
