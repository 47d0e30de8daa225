// These tests check the repository itself: its imports, its documents and its Makefile. They run in its root.
package repo_test

import (
	"log"
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	if err := os.Chdir("../../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}
