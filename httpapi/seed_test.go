package httpapi

import "lockd/internal/testing/soak"

func init() { soak.SeedRapid() }
