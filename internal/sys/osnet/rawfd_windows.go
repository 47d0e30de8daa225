package osnet

import "errors"

const FlagTruncated = 0

func ReadFD(uintptr, []byte) (int, error) { return 0, errors.ErrUnsupported }
func CloseFD(int) error                   { return errors.ErrUnsupported }
func CloseOnExec(int)                     {}
func SetNonblock(int) error               { return errors.ErrUnsupported }
func SocketPair() ([2]int, error)         { return [2]int{}, errors.ErrUnsupported }
func Rights(...int) []byte                { return nil }
func RightsBuffer(int) []byte             { return nil }
func ParseRights([]byte) ([]int, error)   { return nil, errors.ErrUnsupported }
