//go:build slow

package lease

func init() {
	propertyChecks = checksForCoverage
	randomScriptCount = 150
	damageStride = 1
}
