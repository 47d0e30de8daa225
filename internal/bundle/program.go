package bundle

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// MaxProgramEntries is the default limit on the files and directories of a source program. It is higher than the limit
// for static files, because Django alone has 6,000.
const MaxProgramEntries = 50_000

func newProgramTree(l Limits) *fileTree {
	l.Entries = cmp.Or(l.Entries, MaxProgramEntries)
	return newFileTree(l)
}

// checkProgram applies a node's rules to the sorted files of a program, so that a violation is found before the upload.
func checkProgram(files []sourceFile) error {
	t := newProgramTree(Limits{})
	for _, f := range files {
		name := strings.TrimPrefix(f.name, sourcePrefix)
		err := t.add(name, 0, f.size)
		switch {
		case t.entryCount > t.limits.Entries:
			return fmt.Errorf("%w; %s", err, sizeReductionAdvice(files, "files", func(sourceFile) float64 { return 1 }))
		case t.totalBytes > t.limits.Files:
			return fmt.Errorf("%w; %s", err, sizeReductionAdvice(files, "MiB", func(f sourceFile) float64 { return float64(f.size) / (1 << 20) }))
		case err != nil:
			return fmt.Errorf("%s: %w", quote(name), err)
		}
	}
	return nil
}

// sizeReductionAdvice names the directories that contribute most to an exceeded limit.
func sizeReductionAdvice(files []sourceFile, unit string, weight func(sourceFile) float64) string {
	totals := map[string]float64{}
	for _, f := range files {
		// The first two segments are the archive's prefix and the directory that separates source from bytecode.
		if segments := strings.Split(f.name, "/"); len(segments) > 2 {
			totals[strings.Join(segments[2:max(3, min(4, len(segments)-1))], "/")] += weight(f)
		}
	}
	largest := slices.SortedFunc(maps.Keys(totals), func(a, b string) int { return cmp.Or(cmp.Compare(totals[b], totals[a]), cmp.Compare(a, b)) })
	largest = largest[:min(3, len(largest))]
	for i, dir := range largest {
		largest[i] = fmt.Sprintf("%s (%.0f %s)", dir, totals[dir], unit)
	}
	if len(largest) == 0 {
		return "remove unused packages"
	}
	return "the largest parts are " + strings.Join(largest, ", ") + ": remove unused packages, or list unused files in .perigeeignore"
}
