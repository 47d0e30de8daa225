package wasip1

// WASI descriptor rights, named after the operations that they permit.
const (
	rightDatasync uint64 = 1 << iota
	rightRead
	rightSeek
	rightSetFlags
	rightSync
	rightTell
	rightWrite
	rightAdvise
	rightAllocate
	rightCreateDirectory
	rightCreateFile
	rightLinkSource
	rightLinkTarget
	rightOpen
	rightReaddir
	rightReadlink
	rightRenameSource
	rightRenameTarget
	rightPathStat
	rightPathSetSize
	rightPathSetTimes
	rightStat
	rightSetSize
	rightSetTimes
	rightSymlink
	rightRemoveDirectory
	rightUnlink
	rightPoll
	rightShutdown
	rightAccept

	rightsAll = rightAccept<<1 - 1
)

// Rights for each kind of descriptor. Read-only directories also get modification rights, so that a write fails with
// EROFS instead of ENOTCAPABLE.
const (
	streamRights   = rightSetFlags | rightStat | rightPoll
	socketRights   = streamRights | rightRead | rightWrite | rightShutdown
	fileRights     = rightDatasync | rightRead | rightSeek | rightSetFlags | rightSync | rightTell | rightAdvise | rightStat | rightSetTimes | rightPoll
	tempFileRights = fileRights | rightWrite | rightAllocate | rightSetSize
	dirRights      = rightDatasync | rightSetFlags | rightSync | rightCreateDirectory | rightCreateFile | rightLinkSource | rightLinkTarget |
		rightOpen | rightReaddir | rightReadlink | rightRenameSource | rightRenameTarget | rightPathStat | rightPathSetSize |
		rightPathSetTimes | rightStat | rightSetTimes | rightSymlink | rightRemoveDirectory | rightUnlink
)
