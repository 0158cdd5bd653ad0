package kubernetestest

import (
	"regexp"
	"testing"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
)

// decodeExample decodes the first YAML block after a heading of the manual.
func decodeExample(t *testing.T, page, heading string, to any) {
	t.Helper()
	block := regexp.MustCompile("(?s)\n## " + heading + "\n.*?```yaml\n(.*?)```")
	match := block.FindSubmatch(readFile(t, "../../docs/"+page))
	if match == nil {
		t.Fatalf("%s has no YAML under %q", page, heading)
	}
	decodeStrictly(t, match[1], to)
}

// A pod that starts after the hold runs the job again. cmd/lockd/clientcmd tests the pod's command.
func TestCronJobStartsNoLatePod(t *testing.T) {
	var cronJob batch.CronJob
	decodeExample(t, "jobs-more.md", "A Kubernetes CronJob", &cronJob)
	const holdSeconds = 2 * 60 * 60
	if deadline := cronJob.Spec.StartingDeadlineSeconds; deadline == nil || *deadline > holdSeconds/2 {
		t.Error("a missed job can start after its hold")
	}
	job := cronJob.Spec.JobTemplate.Spec
	if job.BackoffLimit == nil || *job.BackoffLimit != 0 || job.Template.Spec.RestartPolicy != core.RestartPolicyNever {
		t.Error("Kubernetes retries the job")
	}
}

// A standby fails every probe of the server. It would be restarted, or keep the Deployment from becoming available.
func TestLeadersDeploymentAllowsForStandbys(t *testing.T) {
	var deployment apps.Deployment
	decodeExample(t, "leaders.md", "On Kubernetes", &deployment)
	c := deployment.Spec.Template.Spec.Containers[0]
	if c.LivenessProbe != nil || c.StartupProbe != nil {
		t.Error("a probe restarts the standbys")
	}
	if c.ReadinessProbe != nil {
		t.Error("the standbys never become ready")
	}
}
