package admin

import (
	"fmt"
	"time"
)

// Erasure says where the data of an erased tenant may still be.
type Erasure struct {
	// Pending describes each place on the nodes, with the remedy. It is empty once no node has the data.
	Pending []string `json:"pending"`
	// Backups are the present and past destinations of continuous backup that the tenant's data may have reached.
	Backups []ErasureBackup `json:"backups"`
	// Files has the times at which backup files that may have the data were written, oldest first.
	Files []time.Time `json:"files"`
}

// ErasureBackup is a continuous backup that may have the data of an erased tenant.
type ErasureBackup struct {
	Service string `json:"service"`
	// Until is roughly when the data leaves the bucket. It is zero for a backup that is off, in which nothing expires.
	Until time.Time `json:"until,omitzero"`
}

// DescribeBackups returns a sentence for each continuous backup, and one for the backup files.
func (e Erasure) DescribeBackups() (lines []string) {
	for _, b := range e.Backups {
		if b.Until.IsZero() {
			lines = append(lines, fmt.Sprintf("the backup at %s is off, and may keep it until you delete that backup", b.Service))
		} else {
			lines = append(lines, fmt.Sprintf("the backup at %s keeps it until about %s", b.Service, b.Until.UTC().Format(time.RFC3339)))
		}
	}
	if n := len(e.Files); n > 0 {
		first, last := e.Files[0].UTC().Format(time.RFC3339), e.Files[n-1].UTC().Format(time.RFC3339)
		lines = append(lines, fmt.Sprintf("backup files may keep it until you delete them: %d were written from %s to %s", n, first, last))
	}
	return lines
}
