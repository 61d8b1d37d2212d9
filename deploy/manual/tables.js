// Prepares tables for narrow screens, on which manual.css shows each row of a table with long text as a card.
for (const table of document.querySelectorAll("main table")) {
  const labels = [...table.querySelectorAll("th")].map((header) => header.textContent);
  for (const cell of table.querySelectorAll("td")) {
    cell.dataset.label = labels[cell.cellIndex];
    if (cell.textContent.length > 80) table.classList.add("prose");
  }
  // Long names may break after their separators, and leave room for the other columns.
  for (const code of table.querySelectorAll("code")) {
    if (code.textContent.length > 24 && code.children.length === 0) {
      const parts = code.textContent.split(code.textContent.includes("/") ? /(?<=\/)/ : /(?<=[_.,])/);
      code.replaceChildren(...parts.flatMap((part) => [part, document.createElement("wbr")]));
    }
  }
}
