package source

import (
	"bytes"
	"regexp"
	"strings"
)

// esbuild renames a local function or class if any enclosing scope has its name, including the top level of another
// module. That is rarely necessary, and the source map says how to undo it.

// localDeclarationPattern matches declarations that cannot be at the top level, of a name that ends in a digit.
var localDeclarationPattern = regexp.MustCompile(`^ +(?:const|let) ([\w$]+\d) = (?:async |function|class|\(.*=>)|.\b(?:function\*?|class) ([\w$]+\d)[( ]`)

// restoreLocalNames gives renamed local functions and classes their identifiers back, padded to the same length.
func restoreLocalNames(lines [][]byte, mappings []lineMappings, masks *nameMasks) {
	// A file is a run of lines that starts with the comment that holds its path.
	start := 0
	for i := 1; i <= len(lines); i++ {
		if i == len(lines) || (len(lines[i-1]) == 0 && bytes.HasPrefix(lines[i], []byte("// ")) && startsNewSource(mappings, start, i)) {
			restoreLocalNamesInFile(lines[start:i], mappings[start:i], masks)
			start = i
		}
	}
}

// startsNewSource tells the comment before a file from one in a template literal: different files precede and follow it.
func startsNewSource(mappings []lineMappings, start, at int) bool {
	before, after := "", ""
	for i := at - 1; i >= start && before == ""; i-- {
		before = sourceOf(mappings[i])
	}
	for i := at; before != "" && i < len(mappings) && after == ""; i++ {
		after = sourceOf(mappings[i])
	}
	return before == "" || before != after
}

func sourceOf(byColumn lineMappings) string {
	if len(byColumn) == 0 {
		return ""
	}
	return byColumn[0].source
}

func restoreLocalNamesInFile(lines [][]byte, mappings []lineMappings, masks *nameMasks) {
	originals := renamedLocals(lines, mappings)
	if len(originals) == 0 {
		return
	}
	type use struct{ line, column int }
	uses := map[string][]use{}
	unsafe := map[string]bool{} // by original name
	for i, line := range lines {
		for _, at := range identifierPattern.FindAllIndex(line, -1) {
			word, mapped := string(line[at[0]:at[1]]), mappings[i].at(at[0]).name
			if original, ok := originals[word]; ok {
				uses[word] = append(uses[word], use{i, at[0]})
				// Either esbuild has generated this use, or it has split a function in a block into two variables.
				isCopied := bytes.HasSuffix(bytes.TrimRight(bytes.TrimSuffix(line[:at[0]], []byte(" = ")), "0123456789"), []byte(original))
				unsafe[original] = unsafe[original] || mapped != original || isCopied
			} else if mayBeVariable(line[:at[0]], line[at[1]:]) {
				unsafe[word] = true // a local with this name could hide it
			}
		}
	}
	for word, original := range originals {
		if unsafe[original] {
			continue
		}
		name := masks.mask(original)
		for _, u := range uses[word] {
			copy(lines[u.line][u.column:], name+strings.Repeat(" ", len(word)-len(name)))
		}
	}
}

// nameMasks carries restored names through lowerAwait, where esbuild would rename them again. Until then, they end in $.
type nameMasks struct {
	script   []byte          // before any change
	isMasked map[string]bool // by original name
}

// newNameMasks returns nil for a script that is not lowered.
func newNameMasks(script []byte) *nameMasks {
	if !needsLowering(script) {
		return nil
	}
	return &nameMasks{script: bytes.Clone(script), isMasked: map[string]bool{}}
}

// mask returns the identifier that stands for a name. That is the name itself if the script has the mask's text already.
func (m *nameMasks) mask(name string) string {
	if m == nil {
		return name
	}
	if _, known := m.isMasked[name]; !known {
		m.isMasked[name] = len(findMasks(m.script, name)) == 0
	}
	if m.isMasked[name] {
		return name + "$"
	}
	return name
}

// remove replaces the $ of each mask with a space, and likewise any number that esbuild has appended.
func (m *nameMasks) remove(code []byte) {
	for name, isMasked := range m.isMasked {
		if !isMasked {
			continue
		}
		for _, at := range findMasks(code, name) {
			code[at] = ' '
			for at++; at < len(code) && '0' <= code[at] && code[at] <= '9'; at++ {
				code[at] = ' '
			}
		}
	}
}

// findMasks returns the offset of each $ that follows a name, and does not begin a substitution in a template literal.
func findMasks(code []byte, name string) (offsets []int) {
	for at := 0; ; {
		i := bytes.Index(code[at:], []byte(name+"$"))
		if i < 0 {
			return offsets
		}
		at += i + len(name)
		if !bytes.HasPrefix(code[at:], []byte("${")) {
			offsets = append(offsets, at)
		}
	}
}

// mayBeVariable reports whether a word between two texts is anything but a property or the start of a string.
func mayBeVariable(before, after []byte) bool {
	isMember := bytes.HasSuffix(before, []byte(".")) && !bytes.HasSuffix(before, []byte("..."))
	isKey := bytes.HasPrefix(after, []byte(":")) && !bytes.HasSuffix(before, []byte("case "))
	return !isMember && !isKey && !bytes.HasSuffix(before, []byte(`"`))
}

// renamedLocals maps the bundle's names of a file's local functions and classes to their original names.
func renamedLocals(lines [][]byte, mappings []lineMappings) map[string]string {
	originals := map[string]string{}
	for i, line := range lines {
		if !hasRenamed(mappings[i]) || !mayDeclareLocal(line) {
			continue
		}
		for _, at := range localDeclarationPattern.FindAllSubmatchIndex(line, -1) {
			from, to := max(at[2], at[4]), max(at[3], at[5])
			word, original := string(line[from:to]), mappings[i].at(from).name
			if suffix, ok := strings.CutPrefix(word, original); ok && original != "" && strings.Trim(suffix, "0123456789") == "" && isPlainName(original) {
				originals[word] = original
			}
		}
	}
	return originals
}

// mayDeclareLocal spares most lines the search for localDeclarationPattern.
func mayDeclareLocal(line []byte) bool {
	has := func(word string) bool { return bytes.Contains(line, []byte(word)) }
	isTopLevel := bytes.HasPrefix(line, []byte("async function"))
	hasKeyword := has("function") || has("class")
	hasArrow := has("= async ") || has("= (")
	return !isTopLevel && (hasKeyword || hasArrow)
}

func hasRenamed(byColumn lineMappings) bool {
	for _, m := range byColumn {
		if m.name != "" {
			return true
		}
	}
	return false
}

// generatedNamePattern matches the names that esbuild's own code may use without a mapping.
var generatedNamePattern = regexp.MustCompile(`^(_|(require|init|import|define|glob[A-Z]\w*)_|(exports|module|require|undefined|globalThis|Object|Promise|RegExp|BigInt|Symbol)$)|_(exports|default)$`)

func isPlainName(name string) bool {
	return isBindingName(name) && !generatedNamePattern.MatchString(name)
}
