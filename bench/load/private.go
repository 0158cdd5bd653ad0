package load

import "lockd/internal/private"

type configAccess = private.Access[*Config, configView]

var _ = Config{}.configAccess

// configView has the methods of Config that only this module may call.
type configView struct{ Owner *Config }

func (v configView) SetClusterID(id string) { v.Owner.clusterID = id }
