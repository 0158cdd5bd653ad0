package httpapi

import (
	"net/http"
	"reflect"
	"strings"
	"testing"
)

func TestBodyErrorsShowACorrectValue(t *testing.T) {
	n := prepare(t, new(fakeService))
	for _, tt := range []struct{ path, body, want string }{
		{acquirePath, `owner=me&ttl=5s`, `body is a form, but must be a JSON object, such as {"owner":"worker-1"}`},
		{acquirePath, `'{"ttl":"5s"}'`, `body must be a JSON object, such as {"ttl":"30s"}`},
		{acquirePath, "\xff\xfe{\x00}\x00", `UTF-16, but must be JSON in UTF-8, such as {"ttl":"30s"}`},
		{acquirePath, `{"wait":'5s'}`, `a valid body is {"wait":"30s"}`},
		{acquirePath, `{"owner":7}`, `owner must be a text, such as "worker-1"`},
		{acquirePath, `{"metadata":{"build":42}}`, `such as {"build":"42"}`},
		{acquirePath, `{"limit":""}`, `limit must be a whole number from 1 to 1000000`},
		{acquirePath, `{"limit":5.5}`, `limit must be a whole number from 1 to 1000000`},
		{acquirePath, `{"tll":"5s"}`, `tll is not a member of this request; known are `},
		{multiAcquire, `{"locks":["jobs/a"]}`, `locks[0] must be a JSON object, such as {"namespace":"jobs","lock":"nightly"}`},
		{"/v1/leases/keepalive", `{"leases":"x"}`, `leases must be an array, such as ["ID.PROOF"]`},
		{batchPath, `{"operations":{}}`, `operations must be an array, such as [{"op":"acquire",`},
	} {
		if got, _ := n.call("POST", tt.path, tt.body).object()["detail"].(string); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.body, got, tt.want)
		}
	}
}

// Whatever is wrong with a member, its error says what is right. The examples themselves are accepted.
func TestEveryMemberHasACorrectExample(t *testing.T) {
	x := newContext()
	for _, b := range bodies {
		decode := func(body string) error { return x.decodeBody(localRequest("POST", "/", body), b.limit, b.make()) }
		for _, member := range memberNames(reflect.TypeOf(b.make()).Elem()) {
			if example := bodyExample(b.make(), member); decode(example) != nil {
				t.Errorf("%s: the example %s is refused: %v", b.name, example, decode(example))
			}
			for _, value := range []string{`true`, `1.5`, `[[]]`} {
				err := decode(`{"` + member + `":` + value + `}`)
				if err == nil {
					continue
				}
				text := err.Error()
				isShown := strings.Contains(text, "such as") || strings.Contains(text, "number from ") ||
					strings.Contains(text, "true or false") || strings.Contains(text, `must be "`)
				if !strings.HasPrefix(text, member) || !isShown {
					t.Errorf("%s: %s as %s: %s", b.name, member, value, text)
				}
			}
		}
	}
}

func TestWholeFloatsAndDaysAreAccepted(t *testing.T) {
	svc := new(fakeService)
	n := prepare(t, svc)
	grant := n.call("POST", acquirePath, `{"mode":"permit","permits":5.0,"limit":1e3,"ttl":"0.5d"}`).object()
	if grant["ttl"] != "43200s" {
		t.Errorf("got %v", grant)
	}
	n.call("POST", batchPath, batchBody("", acquireWith+`"mode":"permit","limit":5.0}`)).wantCodes("ok")
	n.call("GET", "/v1/namespaces/jobs/locks?limit=5.0", "").wantStatus(http.StatusOK)

	var req releaseRequest
	body := localRequest("POST", "/", `{"token":9007199254740991.0}`)
	if err := newContext().decodeBody(body, maxBodyBytes, &req); err != nil || req.Token != maxSafeInteger {
		t.Errorf("got %d, %v", req.Token, err)
	}
}
