//go:build python

package python_test

import "testing"

func TestParseResponse(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, `
parse_plain = lockd._parse_plain_response
def response(*headers, status=b"HTTP/1.1 200 OK", body=b"{}"):
    return b"\r\n".join([status, *headers, b"", body])
length = b"Content-Length: 2"
`, []script{
		{"headers as proxies send them", `
for data in [
    response(length, b"Lockd-Cluster: A"),
    response(b"content-length:2", b"LOCKD-CLUSTER:  A ", b"connection: Keep-Alive, Close"),
    response(length, b"Lockd-Cluster: A", b"lockd-cluster: B"),
    response(length, b"Lockd-Cluster:", b" A"),
    response(length, b"Via: a", b" Lockd-Cluster: B"),
    response(length, b"Lockd-Cluster: A", status=b"HTTP/1.0 200 OK"),
    response(b"Content-Length: 12", b"Transfer-Encoding: chunked", body=b"2\r\n{}\r\n0\r\n\r\n"),
    response(length, b"Cookie: " + b"x" * 2000),
]:
    head, body = lockd._parse_response(data, False)
    say(bool(parse_plain(data)), head.headers.get("lockd-cluster"), head.will_close, body.decode())
`, []string{
			"True A False {}", "True A True {}", "False A, B False {}", "False A False {}", "False None False {}",
			"False A True {}", "False None False {}", "False None False {}",
		}},
		{"the plain parser agrees with http.client on damaged responses", `
def outcome(data, is_complete):
    try:
        return lockd._parse_response(data, is_complete)
    except lockd.http.client.HTTPException as e:
        return type(e)
whole = response(length, b"Connection: close", b"Lockd-Cluster: A", status=b"HTTP/1.1 409 Conflict")
cases = [(whole[:i] + bytes([byte]) + whole[i + cut:], False)
         for i in range(len(whole)) for byte in b"\0\t\n\r :-0a\x7f\x85" for cut in (0, 1)]
cases += [(whole[:i], is_complete) for i in range(len(whole) + 1) for is_complete in (False, True)]
cases += [(response(length, *[b"h%d: x" % i for i in range(200)]), False)]
outcomes = [outcome(*case) for case in cases]
lockd._parse_plain_response = lambda data: None
say([case for case, got in zip(cases, outcomes) if got != outcome(*case)], bool(parse_plain(whole)))
`, []string{"[] True"}},
	})
}
