package formats

// PreviousRelease is the release whose newest format is Oldest.
const PreviousRelease = "v0.12.0"

// UpgradeAdvice ends the error of a node that cannot take part in its cluster, because the cluster's format is older
// than Oldest.
const UpgradeAdvice = "a rolling upgrade needs a cluster whose nodes have all run " + PreviousRelease + " together. " +
	"Either upgrade every node, this one included, to " + PreviousRelease + " first, " +
	"or stop all nodes once and then start them with the new version"
