package edgeproxy

// BeginBatch lets the server of static files send several TLS records with one system call. It returns the number of bytes
// that the caller may write without blocking before it must call EndBatch, or 0 if this response has no batches.
func (a *responseWriter) BeginBatch() int {
	r, session := a.request.clientRequest, a.request.clientSession
	ownsTLSConn := r.ProtoMajor == 1 && r.TLS != nil && session != nil && session.Conn != nil
	sendsBodyAsWritten := a.contentLength > 0 && a.encoder == nil && !a.mustOmitBody
	if !ownsTLSConn || !sendsBodyAsWritten {
		return 0
	}

	return session.Conn.BeginBatch()
}

// EndBatch sends what was written since BeginBatch.
func (a *responseWriter) EndBatch() error {
	aborted := a.stallGuard.beforeWrite(0)
	unsent, err := a.request.clientSession.Conn.EndBatch(aborted)
	a.stallGuard.afterWrite(false)

	// net/http does not see an error here. The body counts as truncated, so finishResponse aborts the connection.
	lost := min(int64(unsent), a.wireBytes) // unsent includes the header and the overhead of TLS
	a.wireBytes -= lost
	a.uncompressedBytes -= lost
	return a.noteWriteError(err)
}
