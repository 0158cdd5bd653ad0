package guard

import (
	"unsafe"

	"golang.org/x/sys/windows"
)

var wsaPoll = windows.NewLazySystemDLL("ws2_32.dll").NewProc("WSAPoll")

// peerHasClosed reports whether the other side of a TCP connection has closed it. A peek, as on other systems, would
// block.
func peerHasClosed(descriptor int) bool {
	const pollErr, pollHup, pollRdNorm = 0x1, 0x2, 0x100
	poll := struct { // WSAPOLLFD
		socket          windows.Handle
		events, revents int16
	}{socket: windows.Handle(descriptor), events: pollRdNorm}
	ready, _, _ := wsaPoll.Call(uintptr(unsafe.Pointer(&poll)), 1, 0) // a failure returns -1
	return int32(ready) > 0 && poll.revents&(pollErr|pollHup) != 0
}
