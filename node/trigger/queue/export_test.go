package queue

// Worries returns the text of each warning.
func (r *Runner) Worries() (out []string) {
	for _, w := range r.Warnings() {
		out = append(out, w.Text)
	}
	return out
}
