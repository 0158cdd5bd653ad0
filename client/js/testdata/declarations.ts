// tsc accepts this file only if the source provides what lockd.d.ts declares, and exports nothing else.
import * as declared from "../lockd";
import * as source from "../src/index";

export const implemented: typeof declared = source;
export const exported: Record<keyof typeof source, unknown> = declared;
