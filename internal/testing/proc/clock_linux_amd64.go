package proc

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// Clock is the time of day of one process. The machine's clock and the process's monotonic clock stay as they are.
//
// libfaketime has no effect on Go, which reads the clock through the vDSO and not through libc. So the process is
// stopped before its first instruction, and its private copy of the vDSO's clock_gettime is overwritten. This needs
// the right to trace a child, but not root.
type Clock struct {
	node          *Node
	memory        *os.File // of the process
	offsetAddress int64
}

// shiftedClockGettime replaces clock_gettime(edi, rsi). It is followed by the offset in seconds, as an int64.
var shiftedClockGettime = []byte{
	0xb8, 0xe4, 0x00, 0x00, 0x00, // mov eax, SYS_clock_gettime
	0x0f, 0x05, // syscall
	0x85, 0xff, // test edi, edi: CLOCK_REALTIME is 0
	0x75, 0x0a, // jnz to the ret
	0x48, 0x8b, 0x0d, 0x06, 0x00, 0x00, 0x00, // mov rcx, [the offset]
	0x48, 0x01, 0x0e, // add [rsi], rcx: tv_sec
	0xc3,       // ret
	0xcc, 0xcc, // aligns the offset
}

// StartWithClock is Start for a process whose time of day is ahead by offset, or behind if that is negative. The
// result can change the offset later. It does not affect the node's next process.
func (n *Node) StartWithClock(offset time.Duration) *Clock {
	n.t.Helper()
	if n.networkNamespace != "" || n.maxOpenFiles > 0 {
		n.t.Fatalf("%s: a Clock would not survive the exec that a Network or MaxOpenFiles needs", n.Name)
	}
	var output io.Writer = &n.outputTail
	if n.output != nil {
		output = io.MultiWriter(output, n.output)
	}
	cmd := exec.Command(n.binaryPath, n.Args...)
	cmd.Stdout, cmd.Stderr = output, output
	cmd.Env = slices.Concat(os.Environ(), n.Env)
	cmd.SysProcAttr = &syscall.SysProcAttr{Ptrace: true}

	runtime.LockOSThread() // the tracer is the thread that starts the process
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		n.t.Fatalf("%s: start a traced process: %v", n.Name, err)
	}
	c := &Clock{node: n}
	err := c.install(cmd.Process.Pid, offset)

	// Wait must not start earlier, because it would take the stop of a traced process for its exit.
	lifetime, endLifetime := context.WithCancel(context.Background())
	n.process.Store(&nodeProcess{cmd, lifetime})
	go func() {
		_ = cmd.Wait() // cmd.ProcessState has the result
		endLifetime()
	}()
	if err != nil {
		n.t.Fatalf("%s: replace the clock: %v", n.Name, err)
	}
	return c
}

// SetOffset steps the clock of the running process, as NTP does. An offset of 0 corrects it. Fractions of a second are
// dropped.
func (c *Clock) SetOffset(offset time.Duration) {
	c.node.t.Helper()
	if _, err := c.memory.WriteAt(encodeOffset(offset), c.offsetAddress); err != nil {
		c.node.t.Fatalf("%s: set the clock: %v", c.node.Name, err)
	}
}

func encodeOffset(offset time.Duration) []byte {
	return binary.LittleEndian.AppendUint64(nil, uint64(offset/time.Second))
}

// install replaces the clock of a process that the calling thread has just started to trace, and lets it run.
func (c *Clock) install(pid int, offset time.Duration) error {
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(pid, &status, 0, nil); err != nil {
		return err
	}
	if !status.Stopped() {
		return fmt.Errorf("the process has not stopped: status %#x", status)
	}
	memory, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	c.node.t.Cleanup(func() { memory.Close() })
	function, err := findClockGettime(pid, memory)
	if err != nil {
		return err
	}
	c.memory, c.offsetAddress = memory, function+int64(len(shiftedClockGettime))
	if _, err := memory.WriteAt(slices.Concat(shiftedClockGettime, encodeOffset(offset)), function); err != nil {
		return err
	}
	return syscall.PtraceDetach(pid)
}

// findClockGettime returns the address of the body of clock_gettime in the vDSO of a process.
func findClockGettime(pid int, memory io.ReaderAt) (int64, error) {
	base, image, err := readVDSO(pid, memory)
	if err != nil {
		return 0, err
	}
	library, err := elf.NewFile(bytes.NewReader(image))
	if err != nil {
		return 0, err
	}
	symbols, err := library.DynamicSymbols()
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(symbols, func(s elf.Symbol) bool { return s.Name == "__vdso_clock_gettime" })
	if i < 0 {
		return 0, errors.New("the vDSO has no clock_gettime")
	}
	// In some kernels, the symbol is only a jump to the body, and has no room for the replacement.
	const endbr64, jump, jumpBytes = "\xf3\x0f\x1e\xfa", 0xe9, 5
	code := bytes.TrimPrefix(image[symbols[i].Value:], []byte(endbr64))
	if code[0] != jump {
		return base + int64(symbols[i].Value), nil
	}
	afterJump := base + int64(len(image)-len(code)) + jumpBytes
	return afterJump + int64(int32(binary.LittleEndian.Uint32(code[1:]))), nil
}

func readVDSO(pid int, memory io.ReaderAt) (base int64, image []byte, err error) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return 0, nil, err
	}
	mappings, err := process.ProcMaps()
	if err != nil {
		return 0, nil, err
	}
	i := slices.IndexFunc(mappings, func(m *procfs.ProcMap) bool { return m.Pathname == "[vdso]" })
	if i < 0 {
		return 0, nil, errors.New("the process has no vDSO")
	}
	base, image = int64(mappings[i].StartAddr), make([]byte, mappings[i].EndAddr-mappings[i].StartAddr)
	_, err = memory.ReadAt(image, base)
	return base, image, err
}
