package kubernetestest

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// rulesOfJob returns the rules that a CronJob's first container gets with the JWT in a file.
func rulesOfJob(t *testing.T, access accessFile, job batch.CronJob, tokenFile string) (rules []string) {
	t.Helper()
	pod := job.Spec.JobTemplate.Spec.Template.Spec
	volume, path := findFile(t, pod, slices.Concat(pod.InitContainers, pod.Containers)[0], tokenFile)
	for _, source := range volume.Projected.Sources {
		token := source.ServiceAccountToken
		for name, issuer := range access.Issuers {
			audience := cmp.Or(issuer.Audience, "lockd")
			if token != nil && token.Path == path && issuer.Kubernetes && audience == token.Audience {
				caller := fmt.Sprintf("%s:system:serviceaccount:%s:%s", name, job.Namespace, pod.ServiceAccountName)
				rules = append(rules, access.Allow[caller]...)
			}
		}
	}
	return rules
}

func TestManualsCronJobLogsInWithItsServiceAccount(t *testing.T) {
	example := decodeObjects(t, blockOfPage(t, "Connect your pods", "yaml"))
	pod := example.cronJob.Spec.JobTemplate.Spec.Template.Spec
	if example.accounts[pod.ServiceAccountName].Namespace != example.cronJob.Namespace {
		t.Errorf("the example lacks the service account %s", pod.ServiceAccountName)
	}
	access := install(t, blockOfPage(t, "Install", "yaml")).access(t)
	tokenFile := variable(pod.Containers[0], "LOCKD_CLIENT_DIR").Value + "/token"
	if rules := rulesOfJob(t, access, example.cronJob, tokenFile); !slices.Equal(rules, []string{"lock:reports/*"}) {
		t.Errorf("the job has the rules %v", rules)
	}
}

func TestBackupJobMayOnlyBackUp(t *testing.T) {
	samples := sampleValues(t)
	for name, values := range map[string]string{
		"manual": samples["manual"],
		"all":    samples["all"],
		"least":  "access: {allow: {}, issuers: {k8s: {kubernetes: true}}}\nbackup: {enabled: true, upload: {image: a}}",
	} {
		o := install(t, values)
		o.cronJob.Namespace = namespace
		template := o.cronJob.Spec.JobTemplate.Spec.Template
		pod, save := template.Spec, template.Spec.InitContainers[0]
		if _, found := o.accounts[pod.ServiceAccountName]; !found {
			t.Errorf("%s: the chart lacks the service account %s", name, pod.ServiceAccountName)
		}
		rules := rulesOfJob(t, o.access(t), o.cronJob, variable(save, "LOCKD_TOKEN_FILE").Value)
		if !slices.Equal(rules, []string{"backup"}) {
			t.Errorf("%s: the job has the rules %v", name, rules)
		}

		volume, path := findFile(t, pod, save, variable(save, "LOCKD_CACERT").Value)
		nodesCA, _ := findFile(t, o.set.Spec.Template.Spec, o.node(), variable(o.node(), "LOCKD_PEER_CA").Value)
		secret := volume.Projected.Sources[1].Secret
		onlyCertificate := []core.KeyToPath{{Key: core.TLSCertKey, Path: path}}
		if secret.Name != nodesCA.Secret.SecretName || !slices.Equal(secret.Items, onlyCertificate) {
			t.Errorf("%s: the job must get the CA's certificate without its key: %v", name, secret)
		}

		file := save.Args[len(save.Args)-1]
		written, _ := findFile(t, pod, save, file)
		if read, _ := findFile(t, pod, pod.Containers[0], file); read.Name != written.Name {
			t.Errorf("%s: the upload does not see the backup", name)
		}
		if labels.SelectorFromSet(o.set.Spec.Selector.MatchLabels).Matches(labels.Set(template.Labels)) {
			t.Errorf("%s: the job's pod counts as a node", name)
		}
	}
}
