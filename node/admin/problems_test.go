package admin

import "testing"

func TestHealthVerdictReflectsMostSevereProblem(t *testing.T) {
	info := Problem{Kind: ProblemStateFewNodes, Severity: SeverityInfo}
	disk := Problem{Kind: ProblemDisk, Severity: SeverityWarning}
	node := Problem{Kind: ProblemNodeDown, Severity: SeverityWarning, Subject: Subject{Node: "fra-1", Region: "fra"}}
	region := Problem{Kind: ProblemRegionDown, Severity: SeverityCritical, Subject: Subject{Region: "fra"}}
	state := Problem{Kind: ProblemStateUnavailable, Severity: SeverityCritical, Functions: []string{"a", "b"}}
	for want, problems := range map[string][]Problem{
		"healthy: no problems":                          {info},
		"degraded: 2 problems":                          {info, disk, disk},
		"degraded: node fra-1 is down; 1 other problem": {disk, node},
		"critical: region fra is down; the state of 2 functions is unavailable": {info, node, state, region},
	} {
		if h := NewHealth(problems); string(h.Verdict)+": "+h.Summary != want {
			t.Errorf("got %s: %s, want %s", h.Verdict, h.Summary, want)
		}
	}
}
