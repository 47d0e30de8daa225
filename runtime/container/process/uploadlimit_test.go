package process

import "testing"

func TestOnlyStoredUploadsAreLimited(t *testing.T) {
	const limit = 1600
	var stored, streamed uploadRoom
	size := int64(0)
	for size < limit && stored.admits(10, limit, func() int64 { return size }) {
		size += 10
	}
	if size < limit/4*3 || size >= limit {
		t.Errorf("a stored upload ended after %d of %d bytes", size, limit)
	}
	if !stored.admits(10, limit, func() int64 { return 0 }) {
		t.Error("uploads are still refused after the server has deleted the file")
	}
	for range limit {
		if !streamed.admits(10, limit, func() int64 { return limit / 2 }) {
			t.Fatal("an upload that takes no room was refused")
		}
	}
}
