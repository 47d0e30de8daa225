package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// modelSteps lists the steps of a release sequence, with their relative frequency.
var modelSteps = []struct {
	name   string
	weight int
	run    func(*releaseModel) error
}{
	{"deploy", 4, func(m *releaseModel) error { return m.deploy(goodRevision) }},
	{"failed deploys", 5, (*releaseModel).failedDeploys},
	{"hasty deploys", 3, (*releaseModel).hastyDeploys},
	{"untested deploys", 2, (*releaseModel).untestedDeploys},
	{"concurrent deploys", 2, (*releaseModel).concurrentDeploys},
	{"rollback", 4, func(m *releaseModel) error { return m.switchTo(nil, "rollback", m.name) }},
	{"promote", 3, (*releaseModel).promote},
	{"split", 4, (*releaseModel).split},
	{"secret", 3, (*releaseModel).changeSecret},
	{"rm", 1, (*releaseModel).remove},
}

// step runs one random step and checks its result.
func (m *releaseModel) step() error {
	if m.serving == nil {
		m.counts.add("deploy")
		if m.secret != "" || m.rng.IntN(2) == 0 { // a secret may or may not survive the removal of its function
			if err := m.setSecret(); err != nil {
				return err
			}
		}
		return m.deploy(goodRevision)
	}
	var choices []int
	for i, s := range modelSteps {
		choices = append(choices, slices.Repeat([]int{i}, s.weight)...)
	}
	s := modelSteps[choices[m.rng.IntN(len(choices))]]
	m.counts.add(s.name)
	m.logf("step: %s", s.name)
	return s.run(m)
}

type commandResult struct {
	code           int
	stdout, stderr string
}

func (m *releaseModel) anyNode() int { return m.rng.IntN(len(m.c.configs)) }

// command runs a command on a node's machine. Its standard input has the secret's value.
func (m *releaseModel) command(ctx context.Context, node int, args ...string) commandResult {
	var stdout, stderr bytes.Buffer
	code := run(ctx, append(slices.Clip(args), "--config", m.c.configs[node]), strings.NewReader(m.secret), &stdout, &stderr)
	m.counts.add("commands")
	text := strings.TrimSpace(stderr.String())
	m.logf("node %d: %s: exit %d: %s", node, strings.Join(args, " "), code, text[strings.LastIndexByte(text, '\n')+1:])
	return commandResult{code, stdout.String(), stderr.String()}
}

func (m *releaseModel) run(args ...string) commandResult {
	return m.command(m.c.t.Context(), m.anyNode(), args...)
}

// checkDeployStatus checks the exit status of a deploy that waited for the result.
func (m *releaseModel) checkDeployStatus(rev *modelRevision, code int) error {
	m.excuseIfStarved()
	switch works := rev.kind == goodRevision && (!rev.needsSecret || m.secret != ""); {
	case works && code != 0, !works && code != 1 && !(rev.kind == badRevision && rev.excused):
		return fmt.Errorf("the deploy of %v exited with %d", rev, code)
	}
	return nil
}

// deploy deploys a new revision. Clients send requests meanwhile if they could make a difference.
func (m *releaseModel) deploy(kind revisionKind) error {
	rev, dir := m.newRevision(kind, (m.secret != "" && m.rng.IntN(2) == 0) || (m.serving != nil && m.rng.IntN(8) == 0))
	deploy := func() error {
		node := m.anyNode()
		code := m.command(m.c.t.Context(), node, "deploy", dir).code
		if err := m.checkDeployStatus(rev, code); err != nil {
			return err
		}
		if code != 0 {
			return m.expect(m.serving)
		}
		sent := time.Now()
		switch status, body := m.c.get(m.c.Members()[node], m.name, "/", ""); {
		case kind != goodRevision || strings.Contains(body, fmt.Sprintf("REV=%d\x00", rev.number)):
		case status == http.StatusServiceUnavailable && m.c.pausedSince(sent.Add(-modelPause)):
			m.counts.add("requests refused after a pause of the process")
		default:
			return fmt.Errorf("the deploy of %v exited with 0, but its gateway then responded after %v with %d %.300q", rev, time.Since(sent), status, body)
		}
		return m.expect(rev)
	}
	if kind == goodRevision {
		return deploy()
	}
	return m.withTraffic(deploy)
}

// failedDeploys deploys up to four revisions that fail. Three displace every predecessor that is not known to be good.
func (m *releaseModel) failedDeploys() error {
	for range 1 + m.rng.IntN(4) {
		if err := m.deploy([]revisionKind{badRevision, badRevision, badRevision, badRevision, crashedRevision}[m.rng.IntN(5)]); err != nil {
			return err
		}
	}
	return nil
}

// hastyDeploys replaces bad revisions before their canary has a result, and ends with one that clients make fail.
func (m *releaseModel) hastyDeploys() error {
	n, node := 1+m.rng.IntN(3), m.anyNode()
	if m.rng.IntN(30) == 0 {
		n = 22 // more than the revisions whose records garbage collection spares
	}
	var previous *modelRevision
	var previousStart time.Time
	deploy := func() {
		rev, dir := m.newRevision(badRevision, false)
		start := time.Now()
		if m.rng.IntN(2) == 0 {
			m.command(m.c.t.Context(), node, "deploy", dir, "--wait", "0")
		} else {
			m.interruptedDeploy(node, rev, dir)
		}
		if previous != nil && time.Since(previousStart) >= modelCanary {
			m.excuse(previous)
		}
		previous, previousStart = rev, start
	}
	for range n {
		deploy()
	}
	return m.withTraffic(func() error {
		deploy()
		return m.expect(m.serving)
	})
}

// interruptedDeploy presses Ctrl-C as soon as the revision is recorded.
func (m *releaseModel) interruptedDeploy(node int, rev *modelRevision, dir string) {
	ctx, cancel := context.WithCancel(m.c.t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if m.c.Members()[node].View().Desired.Functions[m.name].Live.Manifest.Env["REV"] == strconv.Itoa(rev.number) {
				cancel()
			}
		}
	})
	m.command(ctx, node, "deploy", dir)
}

// untestedDeploys makes up to three bad revisions live, with --rollout all or while there are no clients.
func (m *releaseModel) untestedDeploys() error {
	node := m.anyNode()
	var rev *modelRevision
	for range 1 + m.rng.IntN(3) {
		var dir string
		rev, dir = m.newRevision(badRevision, false)
		m.excuse(rev)
		if code := m.command(m.c.t.Context(), node, "deploy", dir, "--rollout", []string{"all", "all", "staged"}[m.rng.IntN(3)]).code; code != 0 {
			return fmt.Errorf("the deploy of %v exited with %d", rev, code)
		}
	}
	return m.expect(rev)
}

// recoverLastGood brings back the last revision that served well, after an excused one has replaced it.
func (m *releaseModel) recoverLastGood() error {
	m.counts.add("recoveries")
	if code := m.run("promote", m.name, string(m.serving.id)).code; code != 0 {
		return fmt.Errorf("the last good revision, %v, cannot be promoted", m.serving)
	}
	return m.c.eventually(func() error {
		_, _, err := m.observe()
		return errors.Join(err, m.request(m.serving))
	})
}

func (m *releaseModel) concurrentDeploys() error {
	return m.withTraffic(func() error {
		var revisions [2]*modelRevision
		var codes [2]int
		var wg sync.WaitGroup
		for i := range revisions {
			rev, dir := m.newRevision([]revisionKind{goodRevision, badRevision}[m.rng.IntN(2)], false)
			revisions[i] = rev
			node := m.anyNode()
			wg.Go(func() { codes[i] = m.command(m.c.t.Context(), node, "deploy", dir).code })
		}
		wg.Wait()
		var allowed []*modelRevision
		for i, rev := range revisions {
			if codes[i] != 0 {
				continue // even a good one may lose
			}
			if err := m.checkDeployStatus(rev, 0); err != nil {
				return err
			}
			allowed = append(allowed, rev)
		}
		if len(allowed) == 0 { // if the winner fails, a good loser may be its fallback
			allowed = []*modelRevision{m.serving, revisions[0], revisions[1]}
		}
		return m.expect(allowed...)
	})
}

// promote promotes any revision that the cluster has ever listed.
func (m *releaseModel) promote() error {
	listed := slices.DeleteFunc(slices.Clone(m.revisions), func(rev *modelRevision) bool { return rev.id == "" })
	rev := listed[m.rng.IntN(len(listed))]
	return m.switchTo(rev, "promote", m.name, string(rev.id))
}

// switchTo runs rollback or promote. The revision that it names must serve if it succeeds, and nothing may change if not.
func (m *releaseModel) switchTo(want *modelRevision, args ...string) error {
	return m.withTraffic(func() error {
		_, before, _ := m.observe()
		result := m.run(append(args, "--json")...)
		if result.code != 0 {
			if want == m.serving || (args[0] == "rollback" && before != nil && (before.Rollout != nil || before.Split != nil)) {
				return fmt.Errorf("%s failed, although its target serves", args[0])
			}
			return m.expect(m.serving)
		}
		var d admin.Deployed
		if err := json.Unmarshal([]byte(result.stdout), &d); err != nil {
			return err
		}
		var named *modelRevision
		err := m.c.eventually(func() error {
			_, _, err := m.observe()
			at := slices.IndexFunc(m.revisions, func(rev *modelRevision) bool { return rev.id == d.Revision })
			if at < 0 || (want != nil && m.revisions[at] != want) {
				return fmt.Errorf("%s named revision %s, want %v", args[0], d.Revision, want)
			}
			named = m.revisions[at]
			return err
		})
		if err != nil {
			return err
		}
		return m.expect(named)
	})
}

// split starts a traffic split, perhaps changes its share, and perhaps finishes it. Otherwise it stays for later steps.
func (m *releaseModel) split() error {
	rev, dir := m.newRevision([]revisionKind{goodRevision, badRevision}[m.rng.IntN(2)], m.rng.IntN(4) == 0)
	_, before, err := m.observe()
	if before == nil {
		return err
	}
	shares := []string{"0", "50", "100"}
	share := shares[m.rng.IntN(3)]
	if code := m.run("deploy", dir, "--split", share, "--split-key", "header:User").code; code != 0 {
		if before.Rollout == nil && len(before.Conflicts) == 0 && (!rev.needsSecret || m.secret != "") {
			return fmt.Errorf("the split of %v exited with %d", rev, code)
		}
		return m.expect(m.serving)
	}
	m.excuse(rev) // a candidate passes its canary without requests, and promoting it by hand skips the comparison
	if m.run("split", m.name, "--wait", "1ms").code == 0 {
		return errors.New("split --wait succeeded for a candidate that has served nothing")
	}
	if m.rng.IntN(2) == 0 {
		if err := m.c.eventually(func() error { return m.checkHead(m.c.Members()[0].View().Desired.Functions[m.name].Head) }); err != nil {
			return err
		}
		if share = shares[1+m.rng.IntN(2)]; m.run("split", m.name, share).code != 0 {
			return errors.New("the share was not changed")
		}
	}
	if err := m.withTraffic(func() error { return m.expect(m.serving) }); err != nil {
		return err
	}
	switch {
	case (m.candidate == nil) != (rev.kind == badRevision && share != "0"):
		return fmt.Errorf("the running candidate is %v after a split of %v at %s%%", m.candidate, rev, share)
	case m.candidate == nil && m.command(m.c.t.Context(), 0, "split", m.name).code != 1:
		return errors.New("split succeeded for a candidate that was rolled back")
	case m.rng.IntN(2) == 0:
		return nil
	case m.candidate == nil && m.command(m.c.t.Context(), 0, "promote", m.name).code != 1:
		return errors.New("promote succeeded for a candidate that was rolled back")
	case m.candidate == nil:
		return m.expect(m.serving)
	}
	return m.switchTo(rev, "promote", m.name)
}

func (m *releaseModel) setSecret() error {
	m.secret = fmt.Sprint("value", m.rng.Uint32())
	args := []string{"secret", "set", m.name, "KEY"}
	if m.serving == nil { // the placement of a new function comes from its project
		_, dir := m.newRevision(goodRevision, true)
		args = append(args, "--dir", dir)
	}
	if code := m.run(args...).code; code != 0 {
		return fmt.Errorf("secret set exited with %d", code)
	}
	return m.c.eventually(m.checkSameSecret)
}

// changeSecret sets or removes the secret. If a revision that gets requests needs it, it is set again after the warning.
func (m *releaseModel) changeSecret() error {
	if m.secret != "" && m.rng.IntN(3) > 0 {
		result := m.run("secret", "rm", m.name, "KEY")
		needed, warned := m.serving.needsSecret || (m.candidate != nil && m.candidate.needsSecret), strings.Contains(result.stderr, "warning:")
		if result.code != 0 || (needed && !warned) {
			return fmt.Errorf("secret rm exited with %d, needed: %v, warned: %v", result.code, needed, warned)
		}
		m.secret = ""
		if err := m.c.eventually(m.checkSameSecret); err != nil || !needed {
			return errors.Join(err, m.expect(m.serving))
		}
	}
	if err := m.setSecret(); err != nil {
		return err
	}
	return m.expect(m.serving)
}

func (m *releaseModel) remove() error {
	if result := m.run("rm", m.name); result.code != 0 || !strings.Contains(result.stderr, "warning:") {
		return fmt.Errorf("rm exited with %d and printed %q", result.code, result.stderr)
	}
	m.serving, m.candidate = nil, nil
	return m.expect(nil)
}

// checkSameSecret returns an error until every node knows whether the secret has a value.
func (m *releaseModel) checkSameSecret() error {
	for _, member := range m.c.Members() {
		if has := member.View().Desired.Secrets[m.name]["KEY"] != nil; has != (m.secret != "") {
			return fmt.Errorf("%s has the secret: %v", member.ID(), has)
		}
	}
	return nil
}

// checkHead returns an error unless head is the latest deployment on all nodes.
func (m *releaseModel) checkHead(head perigee.Digest) error {
	for _, member := range m.c.Members() {
		if fn := member.View().Desired.Functions[m.name]; fn == nil || fn.Head != head {
			return fmt.Errorf("%s has another deployment", member.ID())
		}
	}
	return nil
}
