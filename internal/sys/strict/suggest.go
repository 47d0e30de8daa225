package strict

import "strings"

// ClosestMatch returns the known word that word is most likely a typo of, or "" if there is none. A match differs only in case
// or in '-' versus '_', or has an edit distance of at most a third of the word's length.
func ClosestMatch(word string, known []string) string {
	const longest = 64 // no known word is longer, and edit distance takes quadratic time
	if len(word) > longest {
		return ""
	}
	best, bestDistance := "", max(1, len(word)/3)+1
	for _, k := range known {
		if len(k) > longest {
			continue
		}
		if normalizeKey(k) == normalizeKey(word) {
			return k
		}
		if d := editDistance(word, k); d < bestDistance && d < len(k) {
			best, bestDistance = k, d
		}
	}
	return best
}

func normalizeKey(s string) string { return strings.ToLower(strings.ReplaceAll(s, "-", "_")) }

// editDistance returns the edit distance between a and b, counting adjacent transpositions (optimal string alignment).
func editDistance(a, b string) int {
	before, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := 1; i <= len(a); i++ {
		row[0] = i
		for j := 1; j <= len(b); j++ {
			change := last[j-1]
			if a[i-1] != b[j-1] {
				change++
			}
			row[j] = min(last[j]+1, row[j-1]+1, change)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], before[j-2]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(b)]
}
