// Command digest collects notes and emails them once a day, in batches if there are many.
//
//	GET  /          shows the last digest and the oldest waiting notes
//	POST /notes     adds a note to a queue
//	POST /collect   receives a note from the queue
//	POST /nightly   sends the first batch, on a schedule
//	POST /continue  sends the next batch, from a second queue
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/guest"
	"github.com/perigee-edge/perigee/guest/state"
)

const (
	notes   = state.Bucket("notes")
	digests = state.Bucket("digests")
)

func init() {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", showDigest)
	mux.HandleFunc("GET /health", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("POST /notes", enqueueNote)
	mux.HandleFunc("POST /collect", job(storeNote))
	mux.HandleFunc("POST /nightly", job(sendBatch))
	mux.HandleFunc("POST /continue", job(sendBatch))
	guest.Serve(mux)
}

func main() {} // main does not run in a function

// job adapts the handler of a trigger. Only triggers can request its path.
func job(h func(context.Context, *http.Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := h(r.Context(), r); err != nil {
			log.Print(err)
			http.Error(w, "try again later", http.StatusServiceUnavailable) // a 503 makes Perigee send the trigger request again
		}
	}
}

// enqueueNote puts a note in the queue, so that the client does not wait for it to be processed.
func enqueueNote(w http.ResponseWriter, r *http.Request) {
	resp, err := http.Post("http://notes.queue.internal/", r.Header.Get("Content-Type"), io.LimitReader(r.Body, 10_000))
	if err != nil {
		log.Print(err)
		http.Error(w, "the note was not queued: send it again", http.StatusServiceUnavailable)
		return
	}
	defer resp.Body.Close()
	w.WriteHeader(resp.StatusCode)
	_, _ = fmt.Fprintln(w, http.StatusText(resp.StatusCode))
}

// storeNote stores a note under its message ID, so that a redelivery creates no duplicate.
func storeNote(ctx context.Context, r *http.Request) error {
	note, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	_, err = notes.Put(ctx, r.Header.Get("Ce-Time")+" "+r.Header.Get("Ce-Id"), note)
	return err
}

// A batch must fit into one email and one request. Each note takes one call to read and one to delete.
const (
	maxBatchNotes = 450
	maxBatchBytes = 1 << 20
	maxNotesShown = 100
)

// batch is a group of notes that are sent in one email. It is saved before it is mailed. A retry therefore sends the
// same text with the same idempotency key, even if some of the notes have been deleted in the meantime.
type batch struct {
	ID     string
	Keys   []string // empty once the batch is finished
	Text   string
	More   bool // more notes are waiting that did not fit in this batch
	Mailed bool

	etag string
}

// save fails with state.ErrChanged if another request has changed the batch.
func (b *batch) save(ctx context.Context) error {
	data, err := json.Marshal(b)
	if err == nil {
		b.etag, err = digests.Replace(ctx, "batch", data, b.etag)
	}
	return err
}

func loadBatch(ctx context.Context) (*batch, error) {
	v, err := digests.Get(ctx, "batch")
	if errors.Is(err, state.ErrNone) {
		return &batch{}, nil
	} else if err != nil {
		return nil, err
	}
	b := &batch{etag: v.ETag}
	return b, json.Unmarshal(v.Data, b)
}

// nextBatch returns the unfinished batch, or starts a new one. Overlapping requests get the same batch.
func nextBatch(ctx context.Context) (*batch, error) {
	b, err := loadBatch(ctx)
	if err != nil || len(b.Keys) > 0 {
		return b, err
	}
	b = &batch{ID: rand.Text(), etag: b.etag}
	if b.Keys, b.Text, b.More, err = oldestNotes(ctx, maxBatchNotes); err != nil || len(b.Keys) == 0 {
		return b, err
	}
	if err = b.save(ctx); errors.Is(err, state.ErrChanged) {
		return loadBatch(ctx)
	}
	return b, err
}

// sendBatch mails one batch and deletes its notes. If there are more, it continues in a new request.
func sendBatch(ctx context.Context, _ *http.Request) error {
	b, err := nextBatch(ctx)
	if err != nil || len(b.Keys) == 0 {
		return err
	}
	if err := b.finish(ctx); errors.Is(err, state.ErrChanged) {
		return nil // an overlapping request is ahead of this one
	} else if err != nil || !b.More {
		return err
	}
	resp, err := http.Post("http://continue.queue.internal/?delay=1s", "text/plain", strings.NewReader(b.ID)) // mail services limit the rate
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusAccepted {
		return fmt.Errorf("queue the next batch: %s", resp.Status)
	}
	return nil
}

// finish mails the batch, unless an earlier attempt has done so, and deletes its notes.
func (b *batch) finish(ctx context.Context) error {
	if !b.Mailed {
		if err := sendMail(ctx, b.ID, fmt.Sprintf("%d notes", len(b.Keys)), b.Text); err != nil {
			return fmt.Errorf("mail the digest: %w", err)
		}
		b.Mailed = true
		if err := b.save(ctx); err != nil {
			return err
		}
	}
	if _, err := digests.Put(ctx, "last", []byte(b.Text)); err != nil {
		return err
	}
	for _, key := range b.Keys {
		if err := notes.Delete(ctx, key); err != nil {
			return err
		}
	}
	b.Keys, b.Text = nil, ""
	return b.save(ctx)
}

// oldestNotes returns up to limit waiting notes, and reports whether there are more.
func oldestNotes(ctx context.Context, limit int) (keys []string, text string, more bool, err error) {
	size := 0
	for k, err := range notes.List(ctx, "") {
		if err != nil {
			return nil, "", false, err
		}
		if more = len(keys) == limit || size > maxBatchBytes; more {
			break
		}
		keys, size = append(keys, k.Key), size+k.Size
	}
	slices.Sort(keys)
	var b strings.Builder
	for _, key := range keys {
		note, err := notes.Get(ctx, key)
		if err != nil && !errors.Is(err, state.ErrNone) {
			return nil, "", false, err
		}
		fmt.Fprintf(&b, "- %s\n", bytes.TrimSpace(note.Data))
	}
	return keys, b.String(), more, nil
}

// sendMail sends an email. The service drops duplicates by their idempotency key.
func sendMail(ctx context.Context, id, subject, text string) error {
	if os.Getenv("MAIL_URL") == "" {
		log.Printf("not sending the digest of %s: MAIL_URL is not set", subject)
		return nil
	}
	body, err := json.Marshal(map[string]string{"to": os.Getenv("MAIL_TO"), "subject": subject, "text": text})
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv("MAIL_URL"), bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", id)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return errors.New(resp.Status)
	}
	return nil
}

func showDigest(w http.ResponseWriter, r *http.Request) {
	last, err := digests.Get(r.Context(), "last")
	if errors.Is(err, state.ErrNone) {
		last.Data, err = []byte("none yet\n"), nil
	}
	var text string
	var more bool
	if err == nil {
		_, text, more, err = oldestNotes(r.Context(), maxNotesShown)
	}
	if more {
		text += "and more\n"
	}
	if err != nil {
		log.Print(err)
		http.Error(w, "the notes can't be read now", http.StatusServiceUnavailable)
		return
	}
	_, _ = fmt.Fprintf(w, "The last digest:\n%s\nSince then:\n%s", last.Data, text)
}
