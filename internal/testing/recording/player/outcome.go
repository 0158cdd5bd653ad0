package main

import (
	"fmt"
	"reflect"

	"lockd/internal/testing/recording"
)

// hashOutcome hashes the exported fields that are set. A field that one version lacks only counts when it is used.
func hashOutcome(outcome any) string {
	return recording.Hash(appendValue(nil, "", reflect.ValueOf(outcome)))
}

func appendValue(text []byte, path string, v reflect.Value) []byte {
	switch kind := v.Kind(); {
	case !v.IsValid() || v.IsZero():
	case kind == reflect.Pointer || kind == reflect.Interface:
		text = appendValue(text, path, v.Elem())
	case kind == reflect.Struct:
		for i := range v.NumField() {
			if field := v.Field(i); field.CanInterface() && !field.IsZero() {
				text = appendValue(text, path+"."+v.Type().Field(i).Name, field)
			}
		}
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		for i := range v.Len() {
			text = appendValue(append(text, ','), path, v.Index(i))
		}
	default:
		text = fmt.Appendf(text, "%s=%v\n", path, v)
	}
	return text
}
