package platform

import (
	"time"

	"golang.org/x/sys/windows"
)

// ProcessCPUTime returns the CPU time that all threads of this process have used. It advances in steps of about 16 ms.
func ProcessCPUTime() (time.Duration, error) {
	var created, exited, kernel, user windows.Filetime
	err := windows.GetProcessTimes(windows.CurrentProcess(), &created, &exited, &kernel, &user)
	// Filetime.Nanoseconds is for dates, and would subtract their epoch.
	ticks := func(t windows.Filetime) int64 { return int64(t.HighDateTime)<<32 | int64(t.LowDateTime) }
	return time.Duration(ticks(kernel)+ticks(user)) * 100 * time.Nanosecond, err
}
