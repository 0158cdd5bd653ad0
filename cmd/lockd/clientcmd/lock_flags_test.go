package clientcmd

import (
	"maps"
	"testing"
)

func TestMetadataKeepsCommasAndQuotes(t *testing.T) {
	for text, want := range map[string]metadataValue{
		`a=1,b=2`:               {"a": "1", "b": "2"},
		`"a=1,x",b=2`:           {"a": "1,x", "b": "2"},
		`"a=1"`:                 {"a": "1"},
		`"query=x=1,y=2"`:       {"query": "x=1,y=2"},
		`a=`:                    {"a": ""},
		`hosts=a,b`:             {"hosts": "a,b"},
		`say="hi"`:              {"say": `"hi"`},
		`url=/?ids=1,2`:         {"url": "/?ids=1,2"},
		`u=http://h/?a=1,2&b=3`: {"u": "http://h/?a=1,2&b=3"},
		`u=/?a=1,2&b=3,c=4`:     {"u": "/?a=1,2&b=3", "c": "4"},
		`u=http://h/@1,2/b=3`:   {"u": "http://h/@1,2/b=3"},
		`u=http://h/,a.io/b=3`:  {"u": "http://h/", "a.io/b": "3"},
		`a=1,2&b=3`:             {"a": "1", "2&b": "3"},
		`json={"a":"b=c"}`:      {"json": `{"a":"b=c"}`},
		"lines=x=1\ny=2\n":      {"lines": "x=1\ny=2\n"},
		`note=set x="1", ok`:    {"note": `set x="1", ok`},
	} {
		var got metadataValue
		if err := got.Set(text); err != nil || !maps.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
	if err := new(metadataValue).Set("text"); err == nil {
		t.Error("a text without a key was accepted")
	}
}
