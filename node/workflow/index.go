package workflow

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
)

const (
	indexTable = "instances"

	// A restore pauses an instance without waking it, so its row does not say so. The parameter is the time of the restore.
	isRestored    = `(confirmed < ?1 AND status IN ('running', 'waiting'))`
	presentStatus = `iif(` + isRestored + `, 'paused', status)`

	selectCounts = `SELECT ` + presentStatus + `, count(*),
		sum(` + isRestored + ` OR (status = 'paused' AND summary ->> 'paused_by' IS 'restore')) FROM instances GROUP BY 1`
	selectPage = `SELECT cursor, ` + isRestored + `, summary FROM instances
		WHERE cursor < ?2 AND ?3 IN ('', ` + presentStatus + `) ORDER BY cursor DESC LIMIT ?4`
	selectOne    = `SELECT summary FROM instances WHERE id = ?`
	selectFailed = `SELECT summary FROM instances WHERE status = 'errored' AND summary ->> 'ended' > ?`

	// afterAllCursors sorts after the time with which each cursor begins.
	afterAllCursors = "~"
	// summaryTime is the format of the times in a summary, whose texts sort by time.
	summaryTime = "2006-01-02T15:04:05.000Z"
)

func countInstances(r objectdb.Reader) admin.WorkflowCounts {
	counts := admin.WorkflowCounts{Counts: map[string]int{}}
	if r.HasTable(indexTable) {
		r.Exec(selectCounts, func(row sqlrun.Row) bool {
			counts.Counts[string(row.Bytes(0))] = int(row.Int(1))
			counts.Restored += int(row.Int(2))
			return true
		}, r.RestoredAt)
	}
	return counts
}

func listInstances(r objectdb.Reader, request Request) (page admin.WorkflowPage, err error) {
	page.Instances = []admin.WorkflowSummary{}
	if !r.HasTable(indexTable) {
		return page, nil
	}

	var cursor string
	r.Exec(selectPage, func(row sqlrun.Row) bool {
		if len(page.Instances) == request.Limit {
			page.Next = cursor
			return false
		}

		var s admin.WorkflowSummary
		err = json.Unmarshal(row.Bytes(2), &s)
		if row.Int(1) != 0 {
			markRestored(&s)
		}
		page.Instances = append(page.Instances, s)
		cursor = string(row.Bytes(0))
		return err == nil
	}, r.RestoredAt, cmp.Or(request.After, afterAllCursors), request.Status, int64(request.Limit+1))
	return page, err
}

func findInstance(r objectdb.Reader, id string) (s admin.WorkflowSummary, err error) {
	err = errNoInstance
	if r.HasTable(indexTable) {
		r.Exec(selectOne, func(row sqlrun.Row) bool { err = json.Unmarshal(row.Bytes(0), &s); return false }, id)
	}
	return s, err
}

func markRestored(s *admin.WorkflowSummary) {
	s.Status = "paused"
	s.PausedBy = "restore"
	s.Wakes = time.Time{}
}

// Failures describes the instances that have ended with an error during a period, and have not been restarted or deleted.
type Failures struct {
	Count  int
	First  time.Time // when the earliest ended
	Latest admin.WorkflowSummary
}

func failuresSince(r objectdb.Reader, since time.Time) (f Failures, err error) {
	if !r.HasTable(indexTable) {
		return f, nil
	}

	r.Exec(selectFailed, func(row sqlrun.Row) bool {
		var s admin.WorkflowSummary
		err = json.Unmarshal(row.Bytes(0), &s)
		f.Count++
		if f.First.IsZero() || s.Ended.Before(f.First) {
			f.First = s.Ended
		}
		if s.Ended.After(f.Latest.Ended) {
			f.Latest = s
		}
		return err == nil
	}, since.UTC().Format(summaryTime))
	return f, err
}
