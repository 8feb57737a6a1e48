// A small vault of made-up notes for tests and pictures.

/** @type {Record<string, string>} */
export const VAULT = {
  'Home.md': `# The lower ranch

Start with [[Spring plan]], or see the [herd](Animals/Herd.md#goats). The [[Seed order]] is not
written yet. The almanac begins at 1.1.1/1.1.1/1.1.1.
`,
  'Plans/Spring plan.md': `---
status: in progress
tags: [pasture, spring]
---
# Spring plan

The [[Herd|herd]] moves to the [[River field]] once the **upper spring** runs clear. Until then we feed from the [[Hay store]], which lasts about six more weeks.

> [!warning] The footbridge is closed
> Two planks are loose. Use the ford by the [[Old orchard]].

## This week

- [x] Count the lambs
- [ ] Mend the gate of the [[Long meadow]]
- [ ] Send the [[Seed order]]

## Rotation

| Pasture | Hectares | From | Days |
|---|--:|---|--:|
| [[River field]] | 12.5 | 14 April | 21 |
| [[Long meadow]] | 8.0 | 5 May | 14 |
| [[Old orchard]] | 3.2 | 19 May | 6 |

## For the agents

\`\`\`sh
ranch search "hay mill"
\`\`\`
`,
  'Plans/Winter review.md': 'The hay was short by March. The [[Spring plan]] starts earlier.\n',
  'Animals/Herd.md': `Forty-one lambs, all well. Their pastures follow the [plan](../Plans/Spring%20plan.md).

## Sheep

Juniper, Clover and Sorrel lead the flock.

## Goats

Two, and both climb fences.
`,
  'Animals/Horses.md': 'The horses stay in the [[Long meadow]].\n',
  'Places/River field.md':
    'Three springs feed it. First in the [[Spring plan#Rotation|rotation]].\n',
  'Places/Long meadow.md': 'The gate needs a new post.\n',
  'Places/Old orchard.md': 'Apples and two quinces.\n',
  'Places/Hay store.md': 'We buy hay from the mill.\n',
  'Journal/2026-03-02.md': 'Snow again. Moved the [[Herd]] under the roof.\n',
  'Journal/2026-03-09.md': 'Thaw. Wrote the [[Spring plan]] with the new dates.\n',
};
