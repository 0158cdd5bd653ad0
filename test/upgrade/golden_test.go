package upgrade

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/formats"
	"lockd/internal/testing/manual"
	"lockd/lease"
)

// goldenChecksums has the first half of the SHA-256 of each golden file of a released format. A release adds lines.
// None is ever changed or removed: a file that today's code has written proves nothing about old data.
var goldenChecksums = map[string]string{
	"lease/testdata/formats/1.log":                          "666526c5ec7e7c5eca3ed5b0ee0d3540",
	"lease/testdata/formats/1.snapshot":                     "9d703e98ef14946ed0fa59bc7e8d1931",
	"lease/testdata/formats/2.log":                          "782b8a0bedf9c04d57f5f603defe9459",
	"lease/testdata/formats/2.snapshot":                     "94be128b02fc78ae3fe48deea1f24d70",
	"lease/testdata/formats/3.log":                          "a84ffe409794dea551eea7fec4bb8ab7",
	"lease/testdata/formats/3.snapshot":                     "584c7c5904434b06376bd9b561b87e62",
	"lease/testdata/formats/4.log":                          "41555fa8b2096eed51093b9d7af9e0f1",
	"lease/testdata/formats/4.snapshot":                     "60ba6d1ede9372f67df8e020a79cffd7",
	"lease/testdata/formats/5.log":                          "fec5de39fbe1926106de26414902f68a",
	"lease/testdata/formats/5.snapshot":                     "ab783bc022db10e8fd89c8d551b918b0",
	"lease/testdata/formats/1.recordings.json.gz":           "9da69af09df1522b2b9dcaab2e8eb014",
	"lease/testdata/formats/2.recordings.json.gz":           "35196fc614dd4b1263bbb944c9cf4a18",
	"lease/testdata/formats/3.recordings.json.gz":           "619985c5fac2e459b075d12b3fd5c546",
	"lease/testdata/formats/4.recordings.json.gz":           "772e953f6248390e3801f7884c3308d3",
	"lease/testdata/formats/5.recordings.json.gz":           "a896a4a6f79cd8a49735f8d1ff0bb445",
	"sharding/systemgroup/testdata/formats/1.log":           "e96a2f3f3b91c8428d576efc4a092d0c",
	"sharding/systemgroup/testdata/formats/1.snapshot":      "450d623524daea62500f3d87ce48f4a8",
	"sharding/systemgroup/testdata/formats/2.log":           "3f624d9f99dcbb553ba9d9a6e9fd6019",
	"sharding/systemgroup/testdata/formats/2.snapshot":      "be2234cf371b00ea127ca027d698ceed",
	"sharding/systemgroup/testdata/formats/3.log":           "18e05cb150d8414df289889ef74a41e9",
	"sharding/systemgroup/testdata/formats/3.snapshot":      "704d9e0232c3201fb13b03f7fd73ad30",
	"sharding/systemgroup/testdata/formats/4.log":           "427d47518913f5235c5034c731cddc34",
	"sharding/systemgroup/testdata/formats/4.snapshot":      "8a8dd77944b9f4c47dd36e73b47a30c2",
	"sharding/systemgroup/testdata/formats/5.log":           "3f0a2c47fa6618197d1136b12677c478",
	"sharding/systemgroup/testdata/formats/5.snapshot":      "cc8d70e79a69ddaef6e63a262b033bbd",
	"lease/testdata/formats/6.log":                          "97717773fc6b3d3c07c9ccba100fa9b4",
	"lease/testdata/formats/6.forced_end.json.gz":           "2e8f70aa2f12395b0ed222d75f1659ac",
	"lease/testdata/formats/6.snapshot":                     "2ea5f6698da7983ecde827ca60d2b6d4",
	"lease/testdata/formats/6.tests.json.gz":                "1d328b81d6506d5d4cee4381e0de9448",
	"sharding/systemgroup/testdata/formats/6.log":           "8861a9c065e6391ebe5be67e24307510",
	"sharding/systemgroup/testdata/formats/6.snapshot":      "9363bab8f79fdad97203bad01f06b324",
	"sharding/systemgroup/testdata/formats/6.tests.json.gz": "7014ed8b4fc4dc3625f1fda9cfb02e7d",
	"lease/testdata/formats/1.tests.json.gz":                "bf436aee5a7997505901002b2b5634ff",
	"lease/testdata/formats/2.tests.json.gz":                "1d7364a0524196d5f7c6919df828d3ae",
	"lease/testdata/formats/3.tests.json.gz":                "f383ddde70dabeee544b837fd3bf8210",
	"lease/testdata/formats/4.tests.json.gz":                "07594b16f794185f88e61e5d9c12cb2e",
	"lease/testdata/formats/5.tests.json.gz":                "fa6e61b4d5eb2161101a46ef00af1449",
	"sharding/systemgroup/testdata/formats/4.tests.json.gz": "4226213689fa452a6ebb6ec7f3651156",
	"sharding/systemgroup/testdata/formats/5.tests.json.gz": "963941a2c7a342fdb506367ab672905e",
	"lease/testdata/formats/7.log":                          "6a27fe8bdfcae7c3adfc413dad78cbee",
	"lease/testdata/formats/7.snapshot":                     "5a0baa823e90aa4eda986147a41d0bef",
	"lease/testdata/formats/7.tests.json.gz":                "4e6507f2dba379ba7758343db328244a",
	"sharding/systemgroup/testdata/formats/7.log":           "19472097dac4a04e2ca4a10b522c4f17",
	"sharding/systemgroup/testdata/formats/7.snapshot":      "0d6115c551f47627b5e3310bb8e5e8de",
	"sharding/systemgroup/testdata/formats/7.tests.json.gz": "38802833b8058dc69d8bfda65adfce20",
	"lease/testdata/formats/8.log":                          "45f0ea3ca9a68b38a10018a8ebd0d16b",
	"lease/testdata/formats/8.snapshot":                     "8d6af0e7be134774ac6eeb497f632401",
	"lease/testdata/formats/8.tests.json.gz":                "7fe95142f36de8a2449d33aa57266113",
	"sharding/systemgroup/testdata/formats/8.log":           "5477d7192ccd5b866d7492497e0f43de",
	"sharding/systemgroup/testdata/formats/8.snapshot":      "1d6d8bd0352fe7f2bad443cee0293e8d",
	"sharding/systemgroup/testdata/formats/8.tests.json.gz": "88bbee4017b0c95da5f72cc858014f55",
	"lease/testdata/formats/9.history.log":                  "1df2d580bc668420bd74b5c3bbdc8c0d",
	"lease/testdata/formats/9.history.snapshot":             "1275f758fda0f3681c7f57c6b9b0a533",
	"lease/testdata/formats/9.log":                          "c8a04a4dfe6192b57309c236dd943430",
	"lease/testdata/formats/9.snapshot":                     "ec536866a1cd8d739c2021daa8db3ae3",
	"lease/testdata/formats/9.tests.json.gz":                "85747e0d06842abf455010b2d72291f9",
	"sharding/systemgroup/testdata/formats/9.log":           "6a6e8e15498864d24502d70aa93eed45",
	"sharding/systemgroup/testdata/formats/9.snapshot":      "26c60c8ae69b5cfae11b9d829ac0827d",
	"sharding/systemgroup/testdata/formats/9.tests.json.gz": "b42d1c4026cec5b8e5dbd591aa64b43d",

	"lease/testdata/formats/9.monitored_jobs.json.gz":             "467749987cd1fade15b5ea726acd2a0a",
	"lease/testdata/formats/9.raised_ttl.json.gz":                 "472c7e6fa12e4027caee448540a0130b",
	"sharding/systemgroup/testdata/formats/9.ttl_bounds.json.gz":  "b26a913e34900d5fcd83b57eead4c29e",
	"lease/testdata/formats/10.freezes.json.gz":                   "2f0c1fc4ce9344d0ab6b8afafe5e94e5",
	"lease/testdata/formats/10.history.log":                       "b387ff46f52b76c05f18e6d4e3926736",
	"lease/testdata/formats/10.history.snapshot":                  "7d6deabc884d32bd61fd24575e09181d",
	"lease/testdata/formats/10.log":                               "cc6656d4f73018194b5912e5655faca2",
	"lease/testdata/formats/10.snapshot":                          "fbadc9b5ce6ee0b5ba291e66f232bd16",
	"lease/testdata/formats/10.tests.json.gz":                     "4955200f4aa7994ca3d825a7603ee65e",
	"sharding/systemgroup/testdata/formats/10.log":                "279d1c7422fa85b25976236c319b70f5",
	"sharding/systemgroup/testdata/formats/10.snapshot":           "0df99a0697a1e6eb078f42f795f8ebc9",
	"sharding/systemgroup/testdata/formats/10.tests.json.gz":      "721891dc646f53cb7900aeb1a7ce8c76",
	"lease/testdata/formats/10.ended_intents.json.gz":             "47df2b480d04d093d64da8b186a78a9d",
	"lease/testdata/formats/11.history.log":                       "bf36548b8f3b21575ab04660810919bc",
	"lease/testdata/formats/11.history.snapshot":                  "77bfd123c6c5e1f63d27f1923aee8282",
	"lease/testdata/formats/11.holder_kinds.json.gz":              "0aa7d87a542438b0a1b696ed3edf03bb",
	"lease/testdata/formats/11.log":                               "312fb17d34eb3ece189d9fe6fdc17267",
	"lease/testdata/formats/11.snapshot":                          "66acb4417cdfa8f177511fd8035c54f4",
	"lease/testdata/formats/11.tests.json.gz":                     "8923adf6d2fcd9f2a43bb08047b3c9da",
	"sharding/systemgroup/testdata/formats/11.log":                "357630bd14614b5cee69a68d5111b13f",
	"sharding/systemgroup/testdata/formats/11.snapshot":           "13ce2a25a97fddab63df19c8adfe6a7e",
	"sharding/systemgroup/testdata/formats/11.tests.json.gz":      "6660614860fbfa567116bb49be6c0754",
	"lease/testdata/formats/12.history.log":                       "fe5d156a715801abbfffe7d463943bee",
	"lease/testdata/formats/12.history.snapshot":                  "bfaddf76fa3dab5596e67e70e7cec2a5",
	"lease/testdata/formats/12.kept_runs_and_key_reserve.json.gz": "58b4de300a0830080c0822263378bc91",
	"lease/testdata/formats/12.log":                               "c0663e1eb959eb7ea20207d75e8dacb0",
	"lease/testdata/formats/12.snapshot":                          "3106481c00ff7c1a6df7d2bce383f20e",
	"lease/testdata/formats/12.tests.json.gz":                     "7ea24c7aab55685908d9dd29ad32b9c2",
	"sharding/systemgroup/testdata/formats/12.log":                "bfcdb5287f9263d20840c9de536f81e8",
	"sharding/systemgroup/testdata/formats/12.snapshot":           "37760a01d73d8e976cfc62a1d8fab0ae",
	"sharding/systemgroup/testdata/formats/12.tests.json.gz":      "f128e679319c7647f2489a578a6e508d",

	"lease/testdata/formats/13.history.log":                  "49a5d7942d9a2f1b59a859101719edc5",
	"lease/testdata/formats/13.history.snapshot":             "2cb2f30cb8b5dbe02b52b9c53a58f9a0",
	"lease/testdata/formats/13.log":                          "913fba96f35bf39c6f3b6afae885c2d8",
	"lease/testdata/formats/13.snapshot":                     "b3f510d421a3205d74c5ccb84b2585df",
	"lease/testdata/formats/13.tests.json.gz":                "97bf25cc77cfeac15f114cea3d3fd493",
	"sharding/systemgroup/testdata/formats/13.log":           "15dec302fd6ad25001172590a09b6b6c",
	"sharding/systemgroup/testdata/formats/13.snapshot":      "8ed16d2e0ba3d413406aa47961d3f63f",
	"sharding/systemgroup/testdata/formats/13.tests.json.gz": "25b08eeb305254f6015f7a49284808be",

	"lease/testdata/formats/14.history.log":                  "c48ff5395c5e0df27d767bc7e8654e72",
	"lease/testdata/formats/14.history.snapshot":             "b5f35dd238ca8f54fe0af5b561719e62",
	"lease/testdata/formats/14.log":                          "806be8435a8f747de7b2f5723d3c9def",
	"lease/testdata/formats/14.snapshot":                     "cbe8c2e7fa67df86a2d043b6047825bf",
	"lease/testdata/formats/14.tests.json.gz":                "8f6078568b8cb8cb4515858a09f8c1c9",
	"sharding/systemgroup/testdata/formats/14.log":           "c0398cb3194f5175d4b29dad5171eb53",
	"sharding/systemgroup/testdata/formats/14.snapshot":      "96daf61fa828198646bf338b7e190d47",
	"sharding/systemgroup/testdata/formats/14.tests.json.gz": "13595a2cc8b412fef7b928251128cff1",

	"lease/testdata/formats/14.jobs.json.gz":                      "1862f0c6430d672b0bab38aec68381f8",
	"sharding/systemgroup/testdata/formats/14.token_ttls.json.gz": "73a6253d812b090e9428e331d6472a52",

	"lease/testdata/formats/15.history.log":                  "15488defe4dbd1f1725d91cf55dc00f1",
	"lease/testdata/formats/15.history.snapshot":             "67037dcee420d6787605b750bfae2ec1",
	"lease/testdata/formats/15.log":                          "b85d29caeab356fe3fa5a5ed7bfab9fc",
	"lease/testdata/formats/15.snapshot":                     "36431d0253900f8c2c6eebfb3fdcc17a",
	"lease/testdata/formats/15.tests.json.gz":                "4ea6025eb2ad756c98b3db89b1719064",
	"sharding/systemgroup/testdata/formats/15.log":           "3c13c115bc1c0ad3bee56563deb68121",
	"sharding/systemgroup/testdata/formats/15.snapshot":      "a8906dd41b35890890e8d1c879d93fa5",
	"sharding/systemgroup/testdata/formats/15.tests.json.gz": "950744740d67254d329385851faf4383",

	"lease/testdata/formats/15.holds.json.gz": "4038d7ef3a40092363de77086c60462b",

	"lease/testdata/formats/16.history.log":                  "51bb01ef7330dad77566e70363722b50",
	"lease/testdata/formats/16.history.snapshot":             "227bd89a6da602711e011e07bc8976a6",
	"lease/testdata/formats/16.log":                          "9f9429e67a0f03cbf3fcafe89c9665ba",
	"lease/testdata/formats/16.snapshot":                     "10720646b7895ec32df7513cbdda3b10",
	"lease/testdata/formats/16.tests.json.gz":                "057ab9f515c7377191fcf0987f6c745d",
	"sharding/systemgroup/testdata/formats/16.log":           "d69ede9103b4bb9abc15f46b65d7d08c",
	"sharding/systemgroup/testdata/formats/16.snapshot":      "1dbc961328d2e4b80c55aecfd2247fd8",
	"sharding/systemgroup/testdata/formats/16.tests.json.gz": "b83c80c08e5084d8b24dd8e1a1e2270e",
}

func TestGoldenFilesAreUnchanged(t *testing.T) {
	for path, want := range goldenChecksums {
		content, err := os.ReadFile(filepath.Join("..", "..", path))
		if err != nil {
			t.Errorf("%v: restore the file from the history of the repository", err)
			continue
		}
		sum := sha256.Sum256(content)
		if got := fmt.Sprintf("%x", sum[:16]); got != want {
			t.Errorf("%s has checksum %s, want %s: restore the file, and fix the code that reads it", path, got, want)
		}
	}
}

// Only the newest format may be unreleased, and only while the version says so.
func TestReleasedFormatsHaveChecksums(t *testing.T) {
	newest := lease.Format
	if strings.Contains(manual.Read(t, "cmd/lockd/version.go"), `-dev"`+"\n") {
		newest--
	}
	for format := 1; format <= newest; format++ {
		for _, dir := range []string{"lease", "sharding/systemgroup"} {
			for _, kind := range []string{"log", "snapshot"} {
				if path := fmt.Sprintf("%s/testdata/formats/%d.%s", dir, format, kind); goldenChecksums[path] == "" {
					t.Errorf("goldenChecksums lacks %s", path)
				}
			}
		}
	}
}

// The first change after a release raises the window of releases that may share a cluster, and opens a format.
func TestWindowBeginsAtThePreviousRelease(t *testing.T) {
	// The first section is "Unreleased", or the release that this commit makes.
	sections := regexp.MustCompile(`(?m)^## (\S+)\n\n.*Data format (\d+)\.`).
		FindAllStringSubmatch(manual.Read(t, "CHANGELOG.md"), 2)
	if len(sections) < 2 {
		t.Fatal("the changelog does not name the data formats of its releases")
	}
	current, previous := sections[0], sections[1]
	isRelease := strings.Contains(manual.Read(t, "cmd/lockd/version.go"), fmt.Sprintf("version = %q", current[1]))
	if !isRelease && current[1] != "Unreleased" {
		t.Fatal(`the changelog has no section "Unreleased" that names its data format: see CONTRIBUTING.md`)
	}
	if formats.PreviousRelease != previous[1] || fmt.Sprint(formats.Oldest) != previous[2] {
		t.Errorf("the previous release is %s with format %s, but nodes mix with %s in format %d: see CONTRIBUTING.md",
			previous[1], previous[2], formats.PreviousRelease, formats.Oldest)
	}
	if fmt.Sprint(lease.Format) != current[2] {
		t.Errorf("the changelog names format %s, but lease.Format is %d", current[2], lease.Format)
	}
	if lease.Format != formats.Oldest+1 {
		t.Errorf("format %d follows %d: each release opens the next format", lease.Format, formats.Oldest)
	}
}
