package replicastats

const (
	successesToTrust = 16 // a URL that has failed works again after so many successes
	failuresToDoubt  = 16 // after so many failures in a row, no URL is assumed to work
)

// workingURLs remembers recent URLs that succeed on a replica. A comparison leaves them there, because routes alone do not
// separate them from the failures: /api/cart may share a route with /api/invoice/7, and a scanner fails on countless routes.
type workingURLs struct {
	entries [64]struct {
		tag   uint32
		used  bool
		doubt uint8 // the successes that the URL still needs
	}
	failureRun int
}

func (w *workingURLs) locate(url uint64) (index uint64, tag uint32) {
	n := uint64(len(w.entries))
	return url % n, uint32(url / n)
}

func (w *workingURLs) record(url uint64, failed bool) {
	i, tag := w.locate(url)
	e := &w.entries[i]
	if failed {
		w.failureRun++
		if e.tag == tag {
			e.doubt = successesToTrust
		}
		return
	}
	if e.tag != tag {
		e.doubt = 0
	}
	w.failureRun, e.tag, e.used, e.doubt = 0, tag, true, max(e.doubt, 1)-1
}

func (w *workingURLs) has(url uint64) bool {
	i, tag := w.locate(url)
	e := w.entries[i]
	found := e.used && e.tag == tag
	return found && e.doubt == 0 && w.failureRun < failuresToDoubt
}
