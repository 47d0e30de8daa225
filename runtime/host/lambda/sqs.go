package lambda

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"
	"unicode/utf8"
)

// maxSourceNameBytes limits the names that every record of an event repeats. Valid names are much shorter.
const maxSourceNameBytes = 512

// isBatch reports whether a queue's request has a list of messages in its body, instead of being one message.
func isBatch(r *http.Request) bool { return r.Header.Get("Ce-Id") == "" }

func sqsEvent(r *http.Request, body []byte, o Options, now time.Time) (event []byte, err error) {
	messages := []*message{{ID: unescapeOrKeep(r.Header.Get("Ce-Id")), Header: r.Header, Body: body}}
	if isBatch(r) {
		if messages, err = parseBatch(body); err != nil {
			return nil, err
		}
	}
	if n := len(o.Queue) + len(r.Header.Get(headerRegion)); n > maxSourceNameBytes {
		return nil, fmt.Errorf("the names of the queue and the region have %d bytes, but the limit is %d", n, maxSourceNameBytes)
	}
	var records []jsonObject
	for _, m := range messages {
		if !utf8.Valid(m.Body) {
			return nil, fmt.Errorf("message %s is not UTF-8, which SQS events require: encode it, for example as base64", m.ID)
		}
		sent, err := time.Parse(time.RFC3339Nano, unescapeOrKeep(m.Header.Get("Ce-Time")))
		if err != nil {
			sent = now // the timestamp is set by the sender and may be invalid
		}
		timestamp := strconv.FormatInt(sent.UnixMilli(), 10)
		records = append(records, jsonObject{
			"messageId": m.ID, "receiptHandle": m.ID, "body": string(m.Body), "md5OfBody": fmt.Sprintf("%x", md5.Sum(m.Body)),
			"eventSource": "aws:sqs", "eventSourceARN": formatARN(r, "sqs", o.Queue), "awsRegion": r.Header.Get(headerRegion),
			"messageAttributes": jsonObject{},
			"attributes": jsonObject{
				"ApproximateReceiveCount": cmp.Or(m.Header.Get("Ce-Try"), "1"), "SenderId": placeholderAccountID,
				"SentTimestamp": timestamp, "ApproximateFirstReceiveTimestamp": timestamp,
			},
		})
	}
	return json.Marshal(jsonObject{"Records": records})
}

// sqsResponse converts a partial batch response. Any result without batchItemFailures acknowledges all messages.
func sqsResponse(r *http.Request, result []byte) (Response, error) {
	var report struct {
		BatchItemFailures []struct{ ItemIdentifier string }
	}
	if err := json.Unmarshal(result, &report); err != nil && bytes.HasPrefix(bytes.TrimSpace(result), []byte("{")) {
		return Response{}, fmt.Errorf("invalid batchItemFailures: %w", err)
	}
	var retry []string
	for _, failure := range report.BatchItemFailures {
		if failure.ItemIdentifier == "" {
			return Response{}, errors.New("invalid batchItemFailures: an item has no itemIdentifier")
		}
		retry = append(retry, failure.ItemIdentifier)
	}
	switch {
	case len(retry) == 0:
		return Response{Status: http.StatusOK}, nil
	case !isBatch(r):
		return Response{Status: http.StatusInternalServerError}, nil
	}
	body, err := json.Marshal(jsonObject{"retry": retry})
	return Response{http.StatusOK, http.Header{"Content-Type": {"application/json"}}, body}, err
}
