package selection

import (
	"fmt"
	"slices"
	"strings"
)

// Warnings explains the decisions that the author may not expect.
func (s Selector) Warnings(entries []Entry) (warnings []string) {
	byReason := map[string][]Entry{}
	for _, e := range entries {
		byReason[e.Reason] = append(byReason[e.Reason], e)
	}

	subject, credentialAdvice := "files", "use secrets, or write !NAME in "+IgnoreFile+" for a key file that the program reads"
	if s.is(Public) {
		subject = "static files"
		credentialAdvice = "replace any key that an earlier deploy has published, and pass it as a secret if the code reads it; " +
			"to publish a key file, write !NAME in " + assetsIgnoreFile + " at the top of the static files"
	}

	report := func(omitted []Entry, advice string) {
		if len(omitted) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s are left out: %s; %s", subject, Describe(omitted), advice))
		}
	}
	report(slices.Concat(byReason[Credentials], byReason[NodeData]), credentialAdvice)
	report(byReason[Gitignored], "to publish a file that Git ignores, list it in "+IgnoreFile+" with a leading !")
	if list := namesOf(byReason[Ignored], func(e Entry) bool { return e.inOtherCase }); list != "" {
		warnings = append(warnings, fmt.Sprintf("%s are left out, because they are %s: %s; correct the rule's spelling, so that Linux leaves them out too, "+
			"or list each with a leading ! to deploy it", subject, Ignored+OtherCase, list))
	}
	report(byReason[Irregular], "replace them with readable copies")
	if s.is(Public) {
		report(byReason[Hidden], "if the pages need them, list each in "+IgnoreFile+" with a leading !, and otherwise without one")
	}

	for _, reason := range []string{VersionControl, desktopFile, downloadMark, editorFile} {
		warnings = append(warnings, summarize(byReason[reason], reason)...)
	}
	warnings = append(warnings, summarize(byReason[Backup], "such a file "+Backup+"; "+BackupAdvice)...)

	hasContent := slices.ContainsFunc(byReason[""], func(e Entry) bool { return !slices.Contains(s.Named, e.Name) })
	if s.is(Public) && !hasContent && len(byReason[Ignored]) > 0 {
		warnings = append(warnings, IgnoreFile+" hides all static files: remove the lines for those that clients need")
	}
	return warnings
}

func namesOf(entries []Entry, matches func(Entry) bool) string {
	var list []string
	for _, e := range entries {
		if matches(e) {
			list = append(list, e.Name)
		}
	}
	return JoinNames(list)
}

func summarize(entries []Entry, reason string) []string {
	switch len(entries) {
	case 0:
		return nil
	case 1:
		return []string{fmt.Sprintf("%s is left out: %s", entries[0].Name, reason)}
	}
	return []string{fmt.Sprintf("%s and %d more like it are left out: %s", entries[0].Name, len(entries)-1, reason)}
}

// Describe lists the omissions that deserve a warning with their reasons, or returns "".
func Describe(entries []Entry) string {
	var list []string
	for _, e := range entries {
		if e.Reason != "" && e.Reason != Unwanted && e.Reason != Ignored {
			list = append(list, e.Name+" ("+e.Reason+")")
		}
	}
	return JoinNames(list)
}

// JoinNames sorts a list, and returns its beginning for a message.
func JoinNames(list []string) string {
	const maxListed = 20

	slices.Sort(list)
	list = slices.Compact(list)
	if more := len(list) - maxListed; more > 0 {
		list = append(list[:maxListed], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(list, ", ")
}
