package transport

import "errors"

// Validate returns all errors in c, joined. New does not call it.
func (c *Config) Validate() error {
	var errs []error
	if c.LocalHello.Node == 0 {
		errs = append(errs, errors.New("transport: LocalHello.Node is 0"))
	}
	if c.LocalHello.Boot == 0 {
		errs = append(errs, errors.New("transport: LocalHello.Boot is 0"))
	}
	if c.Listener == nil {
		errs = append(errs, errors.New("transport: no Listener"))
	}
	if _, ok := c.PeerAddresses[0]; ok {
		errs = append(errs, errors.New("transport: a peer has raft id 0"))
	}
	return errors.Join(errs...)
}
