package process

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

const (
	// The first scans follow each other quickly, so that a deploy can name what its probe has made the app write.
	firstScanPause = 100 * time.Millisecond

	// inspectTimeout limits how long a question about an instance delays its start or its end.
	inspectTimeout = 5 * time.Second
)

// WrittenFiles describes the writable layers of a revision's instances on this node.
type WrittenFiles struct {
	Revision *perigee.Revision
	Data     string // names the databases and uploads that a stop erases or has erased; "" = none
	Fallback string // why a running instance has its files in memory instead of on disk, or ""
}

// WrittenFiles returns the loaded revisions whose files need attention, ordered by function.
func (e *Executor) WrittenFiles() (all []WrittenFiles) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, p := range e.pools {
		if files := p.writtenFilesLocked(); p.loaded && files.Data+files.Fallback != "" {
			all = append(all, files)
		}
	}
	slices.SortFunc(all, func(a, b WrittenFiles) int { return cmp.Compare(a.Revision.Manifest.Name, b.Revision.Manifest.Name) })
	return all
}

func (p *pool) writtenFilesLocked() WrittenFiles {
	files := WrittenFiles{Revision: p.spec.Revision, Data: p.erasedData}
	for _, in := range p.instances {
		if in.state != starting {
			files.Data, files.Fallback = cmp.Or(in.data, files.Data), cmp.Or(in.box.DiskFallback(), files.Fallback)
		}
	}
	return files
}

// watchFiles looks for data in the writable layer while the instance is in service.
func (in *instance) watchFiles() {
	announced := false
	for pause := firstScanPause; ; pause = min(2*pause, MeterInterval) {
		began := time.Now()
		if data := in.findData(in.inService); data != "" && !announced {
			announced = true
			in.output.report("the container will lose " + data + " when it stops: `perigee status` names the ways to keep data")
		}
		if !backoff.Sleep(in.inService, max(pause, min(sandbox.ScanPause*time.Since(began), 12*pause))) {
			return
		}
	}
}

// reportErasedData says what ends with the instance.
func (in *instance) reportErasedData() {
	data := in.findDataNow()
	if data == "" {
		return
	}
	in.output.report("the container has stopped, which erases " + data)
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()
	if !in.readyAt.IsZero() { // a failed start has only written what the next one writes again
		in.pool.erasedData = data
	}
}

// findDataNow is findData for a caller that cannot wait long.
func (in *instance) findDataNow() string {
	ctx, cancel := context.WithTimeout(context.Background(), inspectTimeout)
	defer cancel()
	return in.findData(ctx)
}

// findData scans the writable layer. If that fails, it returns the previous result.
func (in *instance) findData(ctx context.Context) string {
	mu := &in.pool.executor.mu
	mu.Lock()
	query := sandbox.DataQuery{Ready: in.readyAt}
	mu.Unlock()
	for _, name := range in.pool.manifest.Container.Scratch {
		query.Scratch = append(query.Scratch, path.Clean(name))
	}
	if slices.Contains(query.Scratch, "/") {
		return ""
	}
	data, err := in.box.Data(ctx, query)
	mu.Lock()
	defer mu.Unlock()
	if err == nil {
		in.data = describeData(data)
		in.hasDatabase = in.hasDatabase || len(data.Databases) > 0
	}
	return in.data
}

func describeData(data sandbox.Data) string {
	var parts []string
	for _, file := range data.Databases {
		parts = append(parts, fmt.Sprintf("the database %.200q", file))
	}
	for _, dir := range data.Uploads {
		parts = append(parts, fmt.Sprintf("the new files in %.200q", dir))
	}
	if last := len(parts) - 1; last > 0 {
		return strings.Join(parts[:last], ", ") + " and " + parts[last]
	}
	return strings.Join(parts, "")
}
