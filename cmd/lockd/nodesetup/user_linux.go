package nodesetup

import (
	"errors"
	"fmt"
	"syscall"
)

// AsUser calls do while the whole process has the rights of the service's user. So do finds the problems that the
// service would have with files, and creates none that the service could not open.
func (s *Service) AsUser(do func() error) (err error) {
	uid, gid := syscall.Geteuid(), syscall.Getegid()
	groups, err := syscall.Getgroups()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, syscall.Seteuid(uid), syscall.Setegid(gid), syscall.Setgroups(groups)) }()
	if err := errors.Join(syscall.Setgroups(s.groups), syscall.Setegid(s.gid), syscall.Seteuid(s.uid)); err != nil {
		return fmt.Errorf("act as the user %s: %w", serviceName, err)
	}
	return do()
}
