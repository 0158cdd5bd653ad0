//go:build slow

package storage_test

func init() { stride = 1 }
