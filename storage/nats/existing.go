package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/perigee-edge/perigee"
)

// This file deals with NATS buckets that the operator has configured or that other clients write to.

// limitsMetadataKey is the stream metadata that records which limits came from the manifest. Only those limits are lifted when
// the manifest no longer names them.
const limitsMetadataKey = "perigee.limits"

func limitsMetadata(l perigee.BucketLimits) string {
	text, _ := json.Marshal(l) // cannot fail, because Limits contains only numbers
	return string(text)
}

// applyLimits changes the settings that the manifest names or used to name, and returns the resulting configuration.
func applyLimits(ctx context.Context, js jetstream.JetStream, old jetstream.StreamConfig, want perigee.BucketLimits) (jetstream.StreamConfig, error) {
	var applied perigee.BucketLimits
	_ = json.Unmarshal([]byte(old.Metadata[limitsMetadataKey]), &applied) // without this metadata, all settings count as set by the operator
	c := old
	if want.Age != 0 || applied.Age != 0 {
		if c.MaxAge = want.Age; c.MaxAge > 0 {
			c.Duplicates = min(c.Duplicates, c.MaxAge) // the server requires it
		}
	}
	if want.Size != 0 || applied.Size != 0 {
		c.MaxBytes = cmp.Or(want.Size, -1)
	}
	if want.History != 0 || applied.History != 0 {
		c.MaxMsgsPerSubject = int64(want.History + 1)
	}
	changed := c.MaxAge != old.MaxAge || c.MaxBytes != old.MaxBytes || c.MaxMsgsPerSubject != old.MaxMsgsPerSubject
	if !changed && want == applied {
		return old, nil
	}
	c.Metadata = map[string]string{}
	maps.Copy(c.Metadata, old.Metadata)
	c.Metadata[limitsMetadataKey] = limitsMetadata(want)
	if _, err := js.UpdateStream(ctx, c); err != nil && changed { // failing to save only the metadata is harmless, and the NATS user may lack the permission
		return old, err
	}
	return c, nil
}

var natsKeyPattern = regexp.MustCompile(`^[-/_=a-zA-Z0-9]+(\.[-/_=a-zA-Z0-9]+)*$`)

// isUnencodedNATSKey reports whether name is a key that another NATS client may have written but keyToSubject cannot
// produce, such as "users/anna" or "id=42". Such a "foreign" key has the same name in Perigee.
func isUnencodedNATSKey(name string) bool {
	key := subjectToKey(name)
	return (keyToSubject(key) != name || !utf8.ValidString(key)) && natsKeyPattern.MatchString(name)
}

// subject returns the subject under which a key is stored. A foreign key is used in place, unless the encoded form of
// the key exists as well.
func (b *RemoteBucket) subject(key string) (string, error) {
	encoded, literal := b.subjectPrefix()+keyToSubject(key), b.subjectPrefix()+key
	if !isUnencodedNATSKey(key) {
		return encoded, nil
	}
	if _, err := b.get(server.JSApiMsgGetRequest{LastFor: literal}); errors.Is(err, ErrNone) {
		return encoded, nil
	} else if err != nil {
		return "", err
	}
	_, err := b.get(server.JSApiMsgGetRequest{LastFor: encoded})
	if errors.Is(err, ErrNone) {
		return literal, nil
	}
	return encoded, err
}

// key is the inverse of subject.
func (b *RemoteBucket) key(subject string) string {
	name := strings.TrimPrefix(subject, b.subjectPrefix())
	if !isUnencodedNATSKey(name) {
		return subjectToKey(name)
	}
	b.hasUnencodedKeys.Store(true)
	return name
}

// filter returns a subject filter for the keys with a prefix. No filter matches part of a token, so a bucket with
// foreign keys has to be scanned in full. The first call that could use a filter checks the bucket for such keys.
func (b *RemoteBucket) filter(prefix string) string {
	filter := subjectFilter(b.subjectPrefix(), prefix)
	if filter == matchAllSubjects {
		return filter
	}
	b.unencodedKeyCheck.Do(func() {
		for offset := 0; !b.hasUnencodedKeys.Load(); {
			var answer struct {
				Total int
				State server.StreamState
			}
			request := server.JSApiStreamInfoRequest{SubjectsFilter: matchAllSubjects, ApiPagedRequest: server.ApiPagedRequest{Offset: offset}}
			if err := b.call("STREAM.INFO", request, &answer); err != nil {
				b.hasUnencodedKeys.Store(true) // a full scan is always correct
			}
			for subject := range answer.State.Subjects {
				b.key(subject)
			}
			offset += len(answer.State.Subjects)
			if offset >= answer.Total || len(answer.State.Subjects) == 0 {
				return
			}
		}
	})
	if b.hasUnencodedKeys.Load() {
		return matchAllSubjects
	}
	return filter
}
