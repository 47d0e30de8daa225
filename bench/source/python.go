package main

import (
	"fmt"
	"slices"
	"time"
)

// measurePython measures the reload time of a small program.
func (b *benchEnv) measurePython() error {
	word := func(s string) { b.writeFile("py/word.py", fmt.Sprintf("word = %q\n", s)) }
	word("first")
	s, err := b.startDev(b.writeFile("py/app.py", "from word import word\ndef handler(request):\n    return word\n"))
	if err != nil {
		return err
	}
	err = waitForBody(s.httpURL, "first", time.Minute)
	var took []time.Duration
	for i := 0; i < 11 && err == nil; i++ {
		time.Sleep(300 * time.Millisecond)
		next, start := fmt.Sprint("save ", i), time.Now()
		word(next)
		err = waitForBody(s.httpURL, next, time.Minute)
		took = append(took, time.Since(start))
	}
	s.stop()
	if err != nil {
		return err
	}
	slices.Sort(took)
	printResult("py_save_to_answer_ms", float64(took[len(took)/2].Milliseconds()), 0)
	return nil
}
