package httpapi

import (
	"net/http"
	"testing"
)

func TestCluster(t *testing.T) {
	n := start(t, new(fakeService))
	n.ask("GET", "/v1/cluster", "").wantJSON(http.StatusOK, `{"id":"c1","version":"dev","node":"n1","format":1,`+
		`"nodes":[{"name":"n1","listen":"127.0.0.1:8081","peer_listen":"127.0.0.1:7081","up":true,"role":"voter","state":"active","version":"v2"},`+
		`{"name":"n2","listen":"127.0.0.1:8082","peer_listen":"127.0.0.1:7082","up":false,"role":"learner","state":"joining","version":""}],`+
		`"groups":[{"id":1,"leader":"n1","replicas":["n1"],"learners":["n2"],"term":2,"applied":7,"namespaces":1,"weight":100}],`+
		`"epoch":1,"moves":[`+fakeMoveJSON+`],"insecure":true,`+
		`"tables":[{"table":"locks","group":1,"ratio":1,"state":"full"},{"table":"waits","node":"n1","ratio":0.5,"state":"ok"}],`+
		`"largest_namespaces":[{"namespace":"jobs","group":1,"bytes":900,"locks":1,"leases":1}],`+
		`"oldest_holds":[{"namespace":"jobs","lock":"nightly","held_ms":5}]}`)
	n.ask("GET", "/v1/cluster/ring?namespace=jobs", "").wantJSON(http.StatusOK, `{"namespace":"jobs","group":1,"leader":"n1","epoch":1}`)
	n.ask("GET", "/v1/cluster/ring", "").wantInvalid("namespace")
	n.ask("GET", "/v1/cluster?verbose=1", "").wantInvalid("verbose")
}

func TestTransactionsAreShownWithWhatTheyWaitFor(t *testing.T) {
	id := fakeID.String()
	start(t, new(fakeService)).ask("GET", "/v1/cluster/transactions", "").wantJSON(http.StatusOK, `{"transactions":[`+
		`{"transaction":"00000000000000ab-7","lease_id":"`+id+`","state":"pending","round":"walk",`+
		`"locks":[{"namespace":"jobs","lock":"nightly"},{"namespace":"reports","lock":"a"}],"waiting_for":["reports"],"age_ms":1500},`+
		`{"transaction":"00000000000000ab-9","lease_id":"`+id+`","state":"committed","locks":[{"namespace":"reports","lock":"a"}],"waiting_for":[]}],`+
		`"intents":[{"transaction":"00000000000000ab-7","lease_id":"`+id+`","namespace":"jobs","lock":"nightly","age_ms":20}]}`)
}
