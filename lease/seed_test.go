package lease

import "lockd/internal/testing/soak"

func init() { soak.SeedRapid() }
