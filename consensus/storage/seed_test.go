package storage

import "lockd/internal/testing/soak"

func init() { soak.SeedRapid() }
