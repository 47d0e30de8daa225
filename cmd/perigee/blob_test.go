package main

import (
	"strings"
	"testing"
)

func TestBlobPutRefusesOversizedTypeBeforeItConnects(t *testing.T) {
	c := newBlobPut(nil)
	if err := c.Flags().Set("type", strings.Repeat("x", 100_000)); err != nil {
		t.Fatal(err)
	}
	if err := c.RunE(c, []string{"shop", "photos", "a"}); err == nil || !strings.Contains(err.Error(), "the limit is 8192") {
		t.Errorf("got %.200v", err)
	}
}
