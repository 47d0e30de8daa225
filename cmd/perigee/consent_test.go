package main

import "testing"

func TestScriptOpensAccessOnlyWithALineOrTheFlag(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	const deploy = "deploy --rollout all --yes "
	open := s.project("shop")
	s.expect(0, "secret set shop PASSWORD --dir "+open, "sesame")
	for closed, line := range map[string]string{
		"private = true":               "private = false",
		"password_secret = 'PASSWORD'": `password_secret = ""`,
		"placement.forbid = ['lon']":   "placement.forbid = ['par']",
	} {
		s.expect(0, deploy+"--allow-access "+s.project("shop", closed), "")
		s.expect(1, deploy+open, "", "nothing was changed: .*--allow-access")
		s.expect(0, deploy+s.project("shop", line), "")
	}

	s.expect(0, deploy+"--allow-access "+open, "")
	first := string(s.Members()[0].View().Desired.Functions["shop"].Live.ID)
	s.expect(0, deploy+s.project("shop", "private = true"), "")
	s.expect(1, "promote --yes shop "+first, "", "removes private", "--allow-access")
	s.expect(0, "promote --allow-access shop "+first, "")
}

func TestNewEnvironmentIsOpenOnlyIfItsTableSaysSo(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	s.expect(0, "deploy "+s.project("shop", "[state.orders]"), "")
	s.expect(0, "state put shop orders k", "value")

	const copying = " --yes --copy-data production --preview "
	s.expect(1, "deploy "+s.project("shop", "private = false", "[state.orders]")+copying+"a", "", `gets the data of production`, `\[environments.preview\]`, "!copied")
	s.expect(0, "deploy "+s.project("shop", "environments.preview.password_secret = ''", "[state.orders]")+copying+"a", "", "copied", "!anyone can open")
	s.expect(0, "deploy "+s.project("shop", "environments.preview.private = true", "[state.orders]")+copying+"b", "", "copied")

	s.expect(0, "deploy "+s.project("intranet", "private = true"), "")
	old := s.project("intranet", "[environments.staging]")
	for _, selection := range []string{" --env staging", " --preview old"} {
		s.expect(1, "deploy --yes "+old+selection, "", "although intranet is protected")
		s.expect(0, "deploy --allow-access "+old+selection, "")
	}
}

func TestScriptLosesDataOnlyWithYes(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	s.expect(0, "deploy "+s.project("shop", "state.carts.ttl = '1h'", "[state.empty]"), "")
	s.expect(0, "deploy --rollout all "+s.project("shop", "[state.carts]"), "")
	s.expect(0, "state put shop carts anna", "tea")

	s.expect(1, "rollback shop --allow-access", "", "shorter ttl", "add --yes")
	s.expect(1, "deploy "+s.project("shop"), "", "will be deleted", "add --yes")
	s.expect(0, "rollback shop --yes", "")
}

func TestPreviewCopiesARenamedStoreAndKeepsIt(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	s.expect(0, "deploy "+s.project("shop", "state.users.id = 'one'"), "")
	s.expect(0, "state put shop users anna", "tea")

	renamed := s.project("shop", "state.accounts.id = 'one'", "environments.preview.private = true")
	s.expect(0, "deploy --rollout all "+renamed, "")
	s.expect(0, "deploy "+renamed+" --copy-data production --preview a", "", "copied bucket", "!not copied")
	s.expect(0, "deploy "+renamed+" --preview a", "", "!will be deleted")
	s.expect(0, "state get shop accounts anna --preview a", "", "tea")
}

func TestScriptRollsBackARevisionThatAddedAStore(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	fixed := "deploy --rollout all " + s.project("shop", "[state.carts]")
	s.expect(0, "deploy "+s.project("shop"), "")
	s.expect(0, fixed, "")
	s.expect(0, "state put shop carts anna", "tea")

	s.expect(0, "rollback shop", "", "will be deleted")
	s.expect(0, fixed, "")
	s.expect(0, "state get shop carts anna", "", "tea")
}
