//go:build !linux

package nodesetup

import "errors"

// AsUser is never called, because FindService fails without systemd.
func (s *Service) AsUser(func() error) error { return errors.ErrUnsupported }
